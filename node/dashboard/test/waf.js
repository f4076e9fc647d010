// Reads a match that holds markup, and applies and removes the suggested exclusion.

import { button, card, visit, withPage } from './browser.js';

await withPage(async (page) => {
  await visit(page, 'Security');
  await card(page, 'Matches').getByText('<script>alert(1)').first().waitFor();
  await card(page, 'Suggestions')
    .getByRole('row', { name: /\/edit.*parameter text.*3 of 3/ })
    .getByRole('button')
    .click();
  await button(page, 'Exclude on all nodes').click();
  await card(page, 'Suggestions').getByText('No match looks like ordinary use').waitFor();
  await card(page, 'Exclusions')
    .getByRole('row', { name: /parameter text/ })
    .getByRole('button')
    .click();
  await button(page, 'Remove on all nodes').click();
  await card(page, 'Exclusions').getByText('There is no exclusion yet').waitFor();
});
