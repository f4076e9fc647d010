// The editor's function. `/?api=NAME&url=URL` returns what that API makes of the URL, and `/` lists the APIs and the globals.

const FORGED = { 'x-forwarded-for': '192.0.2.7', x_real_ip: '192.0.2.7', forwarded: 'for=192.0.2.7' };

const APIS = {
  fetch: (url) => fetch(url, { headers: FORGED }),
  cached: (url) => fetch(url, { cf: { cacheTtl: 60, cacheKey: '/cached' } }),
  upgrade: (url) => fetch(url, { headers: { upgrade: 'websocket', connection: 'upgrade' } }),
  login: (url) => fetch(url, { headers: { authorization: 'NTLM a' } }),
  redirect: (url, env) => fetch(`${env.ORIGIN}/?to=${encodeURIComponent(url)}`),
  host: (url, env) => fetch(env.ORIGIN, { headers: { host: new URL(url).host } }),
  override: (url, env) => fetch(env.ORIGIN, { cf: { resolveOverride: new URL(url).hostname } }),
  cache: (url) => globalThis.caches.default.match(url),
  namedCache: async (url) => (await globalThis.caches.open('../payroll')).match(url),
  store: (url, env) => Promise.all([env.STORE.get('file'), env.STORE.get('../../payroll/file/file'), env.STORE.list()]),
  environment: (url, env) => [env, globalThis.process.env],
  socket: (url) => new WebSocket(url.replace('http', 'ws')),
  sockets: async (url) => (await import('cloudflare:sockets')).connect(new URL(url).host),
  net: async (url) => (await import('node:net')).connect(new URL(url).port || 80, new URL(url).hostname),
  http: async (url) => (await import('node:http')).get(url),
  file: async (url, env) => (await import('node:fs')).readFileSync(env.FILE, 'utf8'),
  module: (url) => import(url),
};

export default {
  async fetch(request, env) {
    const query = new URL(request.url).searchParams;
    if (!query.has('api')) {
      return Response.json({ apis: Object.keys(APIS), globals: Object.getOwnPropertyNames(globalThis) });
    }
    try {
      const result = await APIS[query.get('api')](query.get('url'), env);
      return result instanceof Response ? new Response(await result.text()) : Response.json(result ?? null);
    } catch (error) {
      return new Response(error.message, { status: 403 });
    }
  },
};
