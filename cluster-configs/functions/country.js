// Puts the visitor's country into a page that is cached once for everyone.
//   starling functions set country country.js

export default {
  async fetch(request) {
    const response = await fetch(request);
    if (!response.headers.get('content-type')?.startsWith('text/html')) return response;
    const element = (slot) => slot.setInnerContent(request.cf.country ?? 'XX');
    const page = new HTMLRewriter().on('[data-country]', { element }).transform(response);
    page.headers.set('cache-control', 'private, no-cache');
    page.headers.delete('etag');
    return page;
  },
};
