// Puts the visitor's country into a page that is cached once for everyone.
//   starling functions set country country.js

export default {
  async fetch(request) {
    let response = await fetch(request);
    if (!response.headers.get('content-type')?.startsWith('text/html')) return response;
    if (response.status === 206) {
      // A link that works only once must not be requested again.
      if (/no-store/i.test(response.headers.get('cache-control'))) return response;
      // The rewritten page has other bytes, so a part of the stored one is of no use.
      const headers = new Headers(request.headers);
      headers.delete('range');
      response = await fetch(request, { headers });
    }
    const element = (slot) => slot.setInnerContent(request.cf.country ?? 'XX');
    const page = new HTMLRewriter().on('[data-country]', { element }).transform(response);
    if (!/no-store/i.test(page.headers.get('cache-control'))) page.headers.set('cache-control', 'private, no-cache');
    for (const name of ['etag', 'last-modified', 'accept-ranges', 'cdn-cache-control']) page.headers.delete(name);
    return page;
  },
};
