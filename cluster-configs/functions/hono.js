// A small API for short links, with Hono and a key-value namespace.
//   npm install hono esbuild
//   npx esbuild hono.js --bundle --format=esm --outfile=links.js
//   TOKEN=... starling functions set links links.js --secret TOKEN --kv LINKS

import { Hono } from 'hono';
import { bearerAuth } from 'hono/bearer-auth';

const app = new Hono();

app.use('/api/*', (c, next) => bearerAuth({ token: c.env.TOKEN })(c, next));

app.put('/api/links/:name', async (c) => {
  const { url } = await c.req.json();
  if (!URL.canParse(url)) return c.json({ error: '`url` is no URL' }, 422);
  await c.env.LINKS.put(c.req.param('name'), url);
  return c.json({ link: new URL(`/go/${c.req.param('name')}`, c.req.url) }, 201);
});

app.get('/go/:name', async (c) => {
  const url = await c.env.LINKS.get(c.req.param('name'));
  return url ? c.redirect(url) : c.text('there is no such link', 404);
});

// All else is the site itself.
app.all('*', (c) => fetch(c.req.raw));

export default app;
