// Sets sections by their forms, adds a zone to one, and rolls that back.

import assert from 'node:assert/strict';
import { button, card, fill, given, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const dialog = page.getByRole('dialog');
  await visit(page, 'Settings');
  await button(page, 'Edit Name server').click();
  await button(dialog, 'Add zone').click();
  await fill(dialog, { 'Name of the zone': 'a.test', Port: '0' });
  await button(dialog, 'Save on all nodes').click();
  await page.getByText('the mesh has no GeoIP file').waitFor();
  await button(card(page, 'DNS zones'), 'Add zone').click();
  await dialog.getByLabel('Zone', { exact: true }).fill('b.test');
  await button(dialog, 'Serve on all nodes').click();
  const record = card(page, 'DNS zones').getByRole('row', { name: /^b\.test\..* NS / });
  await record.waitFor();
  // The dialog keeps the version that the page had when it opened.
  await page.reload();
  await record.waitFor();
  await button(page, 'Versions of Name server').click();
  await dialog.getByLabel('Version', { exact: true }).selectOption('1');
  await button(dialog, 'Roll back on all nodes').click();
  await record.waitFor({ state: 'detached' });

  const sections = async () => (await (await fetch(`${given.admin}/v1/settings`)).json()).sections;
  assert.equal(await page.getByRole('button', { name: 'Edit' }).count(), (await sections()).length);
  const receiver = `${given.admin}/healthz`;
  const forms = [
    [
      'alerts',
      'Alerts',
      { Webhook: receiver, 'Alert above this share of errors, in %': '9' },
      /errors_max_percent = 9/,
    ],
    ['logs', 'Log shipping', { 'Send logs to': receiver }, /^\[\[logs]]\nurl = /],
    ['pops', 'Places of PoPs', { 'Name of the PoP': 'local', Latitude: '-33.9', Longitude: '18' }, /latitude = -33.9/],
  ];
  for (const [name, label, fields, expected] of forms) {
    await button(page, `Edit ${label}`).click();
    await fill(dialog, fields);
    await button(dialog, 'Save on all nodes').click();
    await dialog.waitFor({ state: 'detached' });
    assert.match((await sections()).find((section) => section.name === name).definition, expected);
  }
  await button(page, 'Reset Alerts').click();
  await button(dialog, 'Reset on all nodes').click();
  await page.getByRole('row', { name: /^Alerts.*not set/ }).waitFor();
});
