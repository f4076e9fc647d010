// Stores responses under the tags in their query, so that `starling purge --tag shoes` removes /list?tags=shoes,sale.
// It is for an origin that states no lifetimes. What may be personal is not stored.
//   starling functions set tags tags.js

// Add the other headers by which your origin knows a visitor.
const CREDENTIALS = /cookie|auth|token|key|session|user/;

async function respond({ request }) {
  if ([...request.headers.keys()].some((name) => CREDENTIALS.test(name) && !/^(user-agent|sec-)/.test(name)))
    return fetch(request);
  const stored = await caches.default.match(request);
  if (stored) return stored;
  const fetched = await fetch(request);
  const isPersonal = /private|no-store|no-cache/i.test(fetched.headers.get('cache-control'));
  if (fetched.status !== 200 || isPersonal || fetched.headers.has('set-cookie')) return fetched;
  const response = new Response(fetched.body, fetched);
  response.headers.set('cache-control', 's-maxage=3600');
  response.headers.append('cache-tag', new URL(request.url).searchParams.get('tags'));
  await caches.default.put(request, response.clone());
  return response;
}

addEventListener('fetch', (event) => {
  // Other requests go on as if there were no function.
  if (event.request.method === 'GET' && new URL(event.request.url).searchParams.has('tags'))
    event.respondWith(respond(event));
});
