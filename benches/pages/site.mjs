// The pages and their parts. On each page, the element with the id `largest` must make the largest contentful paint.

import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { noisePng } from './png.mjs';

/**
 * @typedef {Record<string, Buffer>} Parts Bodies by their paths.
 * @typedef {{name: string, path: string, parts: Parts}} Page The parts include the document.
 */

export const PRIVATE_PATH = '/private.html';
export const PRIVATE_PRELOADS = '</site.css>; rel=preload; as=style, </jquery.js>; rel=preload; as=script';

const PACKAGES = new URL('../../target/tools/page-loads/node_modules/', import.meta.url);
const PROSE = 'Starlings gather at dusk, and each bird follows its nearest neighbours. ';
const STYLE_SHEET = '<link rel="stylesheet" href="/site.css">';
const STYLE_PARTS = {
  '/site.css': Buffer.from(`${library('bootstrap/dist/css/bootstrap.min.css')}
    @font-face { font-family: Inter; src: url(/inter.woff2); font-display: swap }
    body { font-family: Inter, sans-serif }`),
  '/inter.woff2': library('@fontsource/inter/files/inter-latin-400-normal.woff2'),
};

export const PAGES = [imagesPage(), deferredPage(), scriptsPage(), privatePage(), urgentPage()];

/** The browser learns of the largest image late, when 25 others already fill the link. */
function imagesPage() {
  return galleryPage('images', {
    heroAttributes: 'fetchpriority="high"',
    head: '<script src="/jquery.js"></script>',
    parts: { '/jquery.js': library('jquery/dist/jquery.min.js') },
  });
}

/** The page marks nothing as urgent, so the largest image is raised only once the browser has laid it out. */
function deferredPage() {
  return galleryPage('deferred', { heroAttributes: 'width="600" height="400"', head: '', parts: {} });
}

/**
 * A page of 25 photos, above which a deferred script inserts the largest image.
 * @param {string} name
 * @param {{ heroAttributes: string, head: string, parts: Record<string, Buffer> }} own
 */
function galleryPage(name, { heroAttributes, head, parts }) {
  const photos = gallery(25);
  return page(name, {
    head: `${STYLE_SHEET}
      ${head}
      <script defer src="/vue.js"></script>
      <script defer src="/chart.js"></script>
      <script defer src="/hero.js"></script>`,
    body: `<div id="hero" style="height: 400px"></div><p>${PROSE}</p>${photos.html}`,
    parts: {
      ...STYLE_PARTS,
      ...photos.parts,
      ...parts,
      '/vue.js': library('vue/dist/vue.global.prod.js'),
      '/chart.js': library('chart.js/dist/chart.umd.js'),
      '/hero.js': Buffer.from(`hero.innerHTML = '<img id="largest" ${heroAttributes} src="/hero.png">';`),
      '/hero.png': noisePng(600, 400),
    },
  });
}

/** An application of many modules fetches its text and renders it, beside scripts that it does not need. */
function scriptsPage() {
  const modules = {
    '/app.js': Buffer.from(`import { createApp, h } from '/vue.esm.js';
      import '/lodash/debounce.js';
      const { text } = await (await fetch('/article.json')).json();
      createApp(() => h('p', { id: 'largest' }, text)).mount('#app');`),
    '/vue.esm.js': library('vue/dist/vue.esm-browser.prod.js'),
    ...lodashWithImports('debounce.js'),
  };
  const preloads = Object.keys(modules).map((path) => `<link rel="modulepreload" href="${path}">`);
  return page('scripts', {
    head: `${STYLE_SHEET}
      <script async src="/chart.js"></script>
      <script async src="/bootstrap.js"></script>
      <script async src="/jquery.js"></script>
      ${preloads.join('\n')}
      <script type="module" src="/app.js"></script>`,
    body: '<div id="app"></div>',
    parts: {
      ...STYLE_PARTS,
      ...modules,
      '/chart.js': library('chart.js/dist/chart.umd.js'),
      '/bootstrap.js': library('bootstrap/dist/js/bootstrap.bundle.min.js'),
      '/jquery.js': library('jquery/dist/jquery.min.js'),
      '/article.json': Buffer.from(JSON.stringify({ text: PROSE.repeat(12) })),
    },
  });
}

/** The link is idle while the origin works on the document, unless the server sends early hints. */
function privatePage() {
  const photos = gallery(4);
  return page('private', {
    head: `${STYLE_SHEET}<script src="/jquery.js"></script>`,
    body: `<img id="largest" fetchpriority="high" src="/hero.png" width="600" height="400"><p>${PROSE}</p>${photos.html}`,
    parts: {
      ...STYLE_PARTS,
      ...photos.parts,
      '/jquery.js': library('jquery/dist/jquery.min.js'),
      '/hero.png': noisePng(600, 400),
    },
  });
}

/** An empty page, from which `overtakeDownload` requests the two files. */
function urgentPage() {
  const parts = { '/download.bin': randomBytes(8_000_000), '/urgent.bin': randomBytes(20_000) };
  return page('urgent', { head: '', body: '', parts });
}

/**
 * @param {string} name
 * @param {{head: string, body: string, parts: Parts}} content
 * @returns {Page}
 */
function page(name, { head, body, parts }) {
  const path = `/${name}.html`;
  const html = `<!doctype html>
    <html lang="en">
    <head><meta charset="utf-8"><title>${name}</title><link rel="icon" href="data:,">${head}</head>
    <body><h1>Starlings</h1>${body}</body>
    </html>`;
  return { name, path, parts: { [path]: Buffer.from(html), ...parts } };
}

/** @param {number} count The number of images, which have 40 kB each. */
function gallery(count) {
  const paths = Array.from({ length: count }, (_, index) => `/photo-${index + 1}.png`);
  return {
    html: paths.map((path) => `<img src="${path}" width="320" height="250">`).join('\n'),
    parts: Object.fromEntries(paths.map((path) => [path, noisePng(320, 250)])),
  };
}

/**
 * @param {string} file
 * @returns {Parts}
 */
function lodashWithImports(file) {
  const source = library(`lodash-es/${file}`);
  const parts = { [`/lodash/${file}`]: source };
  for (const [, imported] of source.toString().matchAll(/^import .* from '\.\/(.*)'/gm)) {
    Object.assign(parts, lodashWithImports(imported));
  }
  return parts;
}

/** @param {string} path A file of the packages that `benches/page-loads` installs. */
function library(path) {
  return readFileSync(new URL(path, PACKAGES));
}
