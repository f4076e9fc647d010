// Shows a site's images, loads the next version of its script as a delta, and finds the savings in the dashboard.

import assert from 'node:assert/strict';
import { card, given, withPage } from './browser.js';

/** Lossy formats change a colour by less than this. */
const TOLERANCE = 12;

/** Runs in the page: the natural size of an image, and the mean colour in the middle of each quarter. */
async function measure(source) {
  const image = Object.assign(new Image(), { src: source });
  await image.decode();
  const { naturalWidth: width, naturalHeight: height } = image;
  const canvas = new OffscreenCanvas(width, height).getContext('2d');
  canvas.drawImage(image, 0, 0);
  const mean = (x, y) => {
    const { data } = canvas.getImageData(x * width, y * height, 8, 8);
    return [0, 1, 2].map((channel) => data.reduce((sum, value, at) => sum + (at % 4 === channel) * value, 0) / 64);
  };
  return { size: [width, height], colours: [0.2, 0.7].flatMap((y) => [0.2, 0.7].map((x) => mean(x, y))) };
}

await withPage(async (page) => {
  const visitor = await page.context().browser().newPage();
  const during = async (path, action) => {
    const [response, result] = await Promise.all([visitor.waitForResponse(given.site + path), action()]);
    return { response, result, headers: await response.allHeaders() };
  };
  await visitor.goto(given.site);
  await visitor.getByRole('heading', { name: 'Welcome' }).waitFor();

  for (const { path, type, size } of given.images) {
    const { result, headers } = await during(path, () => visitor.evaluate(measure, path));
    assert.deepEqual([headers['content-type'], result.size], [type, size], path);
    const expected = given.colours.flat();
    const isNear = result.colours.flat().every((value, at) => Math.abs(value - expected[at]) < TOLERANCE);
    assert.ok(isNear, `${path}: ${JSON.stringify(result.colours)}`);
  }

  assert.equal(await visitor.evaluate(() => version), 'v1');
  // The browser stores a dictionary in the background, and from then on names it in each matching request.
  for (let isNamed = false, until = Date.now() + 60_000; !isNamed;) {
    assert.ok(Date.now() < until, 'the browser never offered a dictionary');
    const absent = '/assets/app.absent.js';
    const { response } = await during(absent, () => visitor.evaluate((path) => fetch(path).then(() => {}), absent));
    isNamed = 'available-dictionary' in (await response.request().allHeaders());
  }
  const { headers } = await during('/assets/app.v2.js', () => visitor.addScriptTag({ url: '/assets/app.v2.js' }));
  assert.equal(headers['content-encoding'], 'dcz');
  assert.ok(headers['content-length'] < 300, `${headers['content-length']} bytes`);
  assert.equal(await visitor.evaluate(() => version), 'v2');

  const row = card(page, 'Bytes saved').getByRole('row', { name: 'shop' });
  for (const [title, text] of Object.entries({
    Images: new RegExp(`KiB${given.images.length} responses`),
    ESI: /B1 response/,
    'HTML rewriting': /B1 response/,
    Dictionaries: /KiB1 response/,
  })) {
    await row.locator(`[data-title="${title}"]`).filter({ hasText: text }).waitFor();
  }
});
