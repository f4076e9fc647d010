// Finds a function's calls and errors, and rolls it back.

import { button, card, visit, withPage } from './browser.js';

await withPage(async (page) => {
  await visit(page, 'Functions');
  await card(page, 'Functions')
    .getByRole('row', { name: /default\/main.*2.*1 exception.*ms/ })
    .waitFor();
  await button(page, 'Roll back default/main').click();
  await button(page, 'Run on all nodes').click();
  await card(page, 'By node')
    .getByRole('row', { name: /default\/main \S+ 1 .*running/ })
    .waitFor();
});
