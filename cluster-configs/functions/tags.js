// Stores responses under the tags in their query, so that `starling purge --tag shoes` removes /list?tags=shoes,sale.
// It is for an origin whose responses the cache would not keep by itself.
//   starling functions set tags tags.js

async function respond({ request }) {
  const stored = await caches.default.match(request);
  if (stored) return stored;
  const fetched = await fetch(request);
  if (fetched.status !== 200) return fetched;
  const response = new Response(fetched.body, fetched);
  response.headers.set('cache-control', 's-maxage=3600');
  response.headers.set('cache-tag', new URL(request.url).searchParams.get('tags'));
  await caches.default.put(request, response.clone());
  return response;
}

addEventListener('fetch', (event) => {
  // Other requests go on as if there were no function.
  if (event.request.method === 'GET' && new URL(event.request.url).searchParams.has('tags'))
    event.respondWith(respond(event));
});
