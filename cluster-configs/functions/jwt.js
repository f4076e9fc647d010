// Admits requests with a JSON Web Token that is signed by HS256 and has not expired. They then share the cache.
//   JWT_KEY=... starling functions set jwt jwt.js --secret JWT_KEY --when 'http.request.uri.path wildcard "/members/*"'

const encode = (text) => new TextEncoder().encode(text);
const decode = (part) =>
  Uint8Array.from(atob(part.replaceAll('-', '+').replaceAll('_', '/')), (letter) => letter.charCodeAt(0));

async function isValid(token, secret) {
  const [head, claims, signature] = token.split('.');
  const key = await crypto.subtle.importKey('raw', encode(secret), { name: 'HMAC', hash: 'SHA-256' }, false, [
    'verify',
  ]);
  if (!(await crypto.subtle.verify('HMAC', key, decode(signature), encode(`${head}.${claims}`)))) return false;
  return JSON.parse(new TextDecoder().decode(decode(claims))).exp > Date.now() / 1000;
}

export default {
  async fetch(request, env) {
    const token = /^Bearer (.+)/.exec(request.headers.get('authorization'))?.[1];
    if (!token || !(await isValid(token, env.JWT_KEY ?? '').catch(() => false))) {
      const headers = { 'www-authenticate': 'Bearer', 'cache-control': 'no-store' };
      return new Response('a valid token is needed\n', { status: 401, headers });
    }
    const headers = new Headers(request.headers);
    headers.delete('authorization');
    const shared = await fetch(request, { headers });
    const response = new Response(shared.body, shared);
    if (!/no-store/i.test(shared.headers.get('cache-control'))) response.headers.set('cache-control', 'private');
    response.headers.delete('cdn-cache-control');
    return response;
  },
};
