// Moves a slider, takes inputs from the analytics, opens every plan, and shows a saved one.

import { button, card, given, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const figure = (name) => card(page, 'Figures').getByRole('row', { name });
  await visit(page, 'Plan');
  await figure(/Without CDN 580 ms/).waitFor();
  await page.getByRole('slider', { name: 'Origin round trip' }).fill('100');
  await figure(/Without CDN 700 ms/).waitFor();
  await page.getByLabel('Measured traffic').selectOption('15m');
  await page.getByText('The share of hits (measured)').waitFor();
  const plans = {
    PoPs: /Next PoP/,
    'Push or pull': /Recommendation/,
    Capacity: /Mean bandwidth 8 Gbit/,
    'Several CDNs': /Downtime one 21.6 min/,
    'Hit ratio': /Origin relief/,
  };
  for (const [title, name] of Object.entries(plans)) {
    await button(page, title).click();
    await figure(name).first().waitFor();
    await page.locator('.chart canvas').first().waitFor();
  }
  const file = { name: 'plan.json', mimeType: 'application/json', buffer: Buffer.from(given.saved) };
  await page.getByLabel('Show a saved plan').setInputFiles(file);
  await page.getByText('drop_query = ["gclid"]').waitFor();
});
