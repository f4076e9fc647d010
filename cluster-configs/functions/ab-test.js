// Shows a share of the visitors the pages below /b, and remembers their group in a cookie. Each variant is cached once.
//   starling functions set ab-test ab-test.js --var SHARE=0.1

export default {
  async fetch(request, env) {
    const known = /(?:^|; )group=([ab])(?:;|$)/.exec(request.headers.get('cookie'))?.[1];
    const group = known ?? (Math.random() < Number(env.SHARE ?? 0.5) ? 'b' : 'a');
    const url = new URL(request.url);
    // Some origins would read `/b/..%2fx` as a page outside /b.
    if (group === 'b' && !/(\.|%(25)*2e){2}/i.test(url.pathname)) url.pathname = `/b${url.pathname}`;
    const page = await fetch(url, request);
    const response = new Response(page.body, page);
    response.headers.append('vary', 'cookie');
    const location = page.headers.get('location');
    if (group === 'b' && /^\/b\/(?![/\\])/.test(location)) response.headers.set('location', location.slice(2));
    if (!known) {
      response.headers.append('set-cookie', `group=${group}; Path=/; Max-Age=2592000; SameSite=Lax`);
      // No other cache may give this choice to the next new visitor.
      if (!/no-store/i.test(page.headers.get('cache-control'))) response.headers.set('cache-control', 'private');
      response.headers.delete('cdn-cache-control');
    }
    return response;
  },
};
