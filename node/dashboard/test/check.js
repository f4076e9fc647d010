// Finds the cause of a broken site on its service's page, and checks again after the origin has recovered.

import { button, card, visit, withPage } from './browser.js';

await withPage(async (page) => {
  await visit(page, 'Sites');
  await card(page, 'All sites').getByRole('link', { name: 'shop' }).click();
  const row = (name) => card(page, 'Check').getByRole('row', { name }).waitFor();
  await row(/failed.*shop\.test.*the origin answers 500/);
  await button(page, 'Check again').click();
  await row(/passed.*it answers 200/);
});
