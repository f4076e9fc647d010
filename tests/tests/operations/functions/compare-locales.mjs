// Compares the function `locales.mjs`, at the URL in the first argument, with the ICU of this Node.js.

import assert from 'node:assert/strict';
import { samples } from '../../../fixtures/functions/locales.mjs';

const LETTERS = [...'abcdefghijklmnopqrstuvwxyz'];
const PAIRS = LETTERS.flatMap((first) => LETTERS.map((second) => first + second));
const SUBTAGS = [...PAIRS, '001', '150', '419', 'Cyrl', 'Latn', 'Hans', 'Hant', 'Hans-HK', 'Hant-HK', 'Latn-BA'];
const UNUSUAL = 'fil yue deu eng-GB EN-nz en-BR en-Latn-NZ en-NZ-u-hc-h23 de-AT-1996 zh-Hant-TW xx und'.split(' ');

const isLocale = (tag) => new Intl.NumberFormat(tag).resolvedOptions().locale === Intl.getCanonicalLocales(tag)[0];
const languages = PAIRS.filter((tag) => Intl.NumberFormat.supportedLocalesOf(tag).length > 0);
const regional = languages.flatMap((language) => SUBTAGS.map((subtag) => `${language}-${subtag}`).filter(isLocale));

const counts = { compared: 0, refused: 0 };
const differences = [];
for (const tag of [...languages, ...regional, ...UNUSUAL]) {
  const found = await (await fetch(`${process.argv[2]}/${tag}`)).json();
  if (found.refusal === 'NotSupportedError') {
    counts.refused++;
    continue;
  }
  counts.compared++;
  for (const [name, text] of Object.entries(samples(tag))) {
    // The lists of FormatJS have no comma before Hindi's "and", and those of ICU 78 have one.
    if (name === 'list' && /^hi\b/.test(tag)) continue;
    if (found[name] !== text) differences.push(`${tag} ${name}: ${found[name]} instead of ${text}`);
  }
}
console.log(counts);
assert.deepEqual(differences, [], `the judge is ICU ${process.versions.icu}`);
assert(counts.compared >= 380, 'too many locales are refused');
