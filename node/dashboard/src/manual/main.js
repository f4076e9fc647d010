// The script of the manual's pages, which `node/manual` renders: the theme, the menu and the search box.

import { applyTheme } from '../theme.js';
import { search } from './search.js';

const ROOT = new URL('.', /** @type {HTMLScriptElement} */ (document.currentScript).src);

/** @type {Promise<import('./search.js').Section[]> | undefined} */
let sections;

applyTheme();
addEventListener('DOMContentLoaded', () => {
  markCurrentPage();
  connectSearch();
});

function markCurrentPage() {
  const menu = /** @type {HTMLElement} */ (document.querySelector('nav'));
  const link = [...menu.querySelectorAll('a')].find(({ pathname }) => pathname === location.pathname);
  if (!link) return;
  link.setAttribute('aria-current', 'page');
  menu.scrollTop = link.offsetTop - menu.clientHeight / 2;
}

function connectSearch() {
  const input = /** @type {HTMLInputElement} */ (document.querySelector('input'));
  const results = /** @type {HTMLElement} */ (document.getElementById('search-results'));
  async function update() {
    try {
      sections ??= fetch(new URL('search.json', ROOT)).then((response) => response.json());
      const links = search(await sections, input.value).map(linkTo);
      results.replaceChildren(...(links.length ? links : ['No section has all of these words.']));
    } catch {
      sections = undefined;
      results.replaceChildren('The node does not answer, so the search cannot start.');
    }
    results.hidden = !input.value.trim();
  }
  input.addEventListener('input', update);
  input.addEventListener('focus', update);
  input.addEventListener('keydown', ({ key }) => key === 'Enter' && results.querySelector('a')?.click());
  addEventListener('click', ({ target }) => {
    if (target !== input) results.hidden = true;
  });
}

/** @param {import('./search.js').Section} section */
function linkTo({ url, page, heading, text }) {
  const link = Object.assign(document.createElement('a'), { href: new URL(url, ROOT).href });
  const excerpt = Object.assign(document.createElement('small'), { textContent: text });
  link.append(page === heading ? page : `${page} › ${heading}`, excerpt);
  return link;
}
