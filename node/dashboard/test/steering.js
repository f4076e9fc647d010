// Plays a stream with hls.js, while its CDN begins to fail the node's health checks.

import assert from 'node:assert/strict';
import { given, withPage } from './browser.js';

await withPage(async (page) => {
  const viewer = await page.context().browser().newPage();
  viewer.setDefaultTimeout(60_000);
  await viewer.goto(given.site);
  await viewer.addScriptTag({ path: given.library });
  await viewer.evaluate(() => {
    const hls = new Hls({ maxBufferLength: 3, maxMaxBufferLength: 3 });
    const video = document.querySelector('video');
    Object.assign(window, { played: [], errors: [] });
    hls.on(Hls.Events.FRAG_CHANGED, (_, { frag }) => played.push(frag.url));
    hls.on(Hls.Events.ERROR, (_, { fatal, type, details }) => {
      if (fatal || type === Hls.ErrorTypes.NETWORK_ERROR) errors.push(details);
    });
    hls.on(Hls.Events.MANIFEST_PARSED, () => video.play());
    hls.loadSource('/main.m3u8');
    hls.attachMedia(video);
  });
  const plays = (cdn) => viewer.waitForFunction((cdn) => played.filter((url) => url.startsWith(cdn)).length > 1, cdn);
  await plays(`${given.a}/`);
  await fetch(`${given.a}/fail`);
  await plays(`${given.b}/`);
  const { played, errors } = await viewer.evaluate(() => ({ played, errors }));
  const cdns = played.map((url) => (url.startsWith(`${given.a}/`) ? 'a' : 'b')).join('');
  console.log(`the segments came from ${cdns}`);
  assert.match(cdns, /^a+b+$/);
  assert.deepEqual(errors, []);
});
