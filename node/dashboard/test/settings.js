// Sets a section, adds a zone to it, and rolls that back.

import { button, card, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const dialog = page.getByRole('dialog');
  await visit(page, 'Settings');
  await button(page, 'Edit dns').click();
  await dialog.getByLabel('Definition').fill('[dns]\nport = 0\n[[dns.zones]]\nname = "a.test"');
  await button(dialog, 'Save on all nodes').click();
  await page.getByText('the mesh has no GeoIP file').waitFor();
  await button(page, 'Add zone').click();
  await dialog.getByLabel('Zone', { exact: true }).fill('b.test');
  await button(dialog, 'Serve on all nodes').click();
  const record = card(page, 'DNS zones').getByText('b.test. 3600 IN NS');
  await record.waitFor();
  await page.getByRole('row', { name: /^dns 2/ }).waitFor();
  await button(page, 'Versions of dns').click();
  await dialog.getByLabel('Version', { exact: true }).selectOption('1');
  await button(dialog, 'Roll back on all nodes').click();
  await record.waitFor({ state: 'detached' });
});
