// Shows a share of the visitors the pages below /b, and remembers their group in a cookie. Each variant is cached once.
//   starling functions set ab-test ab-test.js --var SHARE=0.1

export default {
  async fetch(request, env) {
    const known = /(?:^|; )group=([ab])(?:;|$)/.exec(request.headers.get('cookie'))?.[1];
    const group = known ?? (Math.random() < Number(env.SHARE ?? 0.5) ? 'b' : 'a');
    const url = new URL(request.url);
    if (group === 'b') url.pathname = `/b${url.pathname}`;
    const page = await fetch(url, request);
    const response = new Response(page.body, page);
    response.headers.append('vary', 'cookie');
    if (!known) response.headers.append('set-cookie', `group=${group}; Path=/; Max-Age=2592000; SameSite=Lax`);
    return response;
  },
};
