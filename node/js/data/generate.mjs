// Writes `locales.txt` from the CLDR of Node.js, and `zones.txt` from the tzdata in TZDIR with `zic`:
// npm ci && node data/generate.mjs

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';

/** The languages that get formats, for all their regions and scripts. */
const LANGUAGES =
  `af am ar bg ca cs da de el en es et fi fil fr gu he hi hr hu id it ja kn ko lt lv ml ms nb nl no pl pt ro ru
  sk sl sr sv sw ta te th tr uk ur vi zh`.split(/\s+/);
/** One zone for each name that some locale abbreviates. */
const ABBREVIATED_ZONES = `Africa/Johannesburg Africa/Lagos Africa/Maputo Africa/Nairobi America/Adak America/Anchorage
  America/Bogota America/Buenos_Aires America/Caracas America/Chicago America/Denver America/Guayaquil America/Guyana
  America/Halifax America/La_Paz America/Lima America/Los_Angeles America/Manaus America/Montevideo America/New_York
  America/Santiago America/Sao_Paulo America/St_Johns Asia/Dubai Asia/Hong_Kong Asia/Jakarta Asia/Jayapura Asia/Kolkata
  Asia/Kuala_Lumpur Asia/Makassar Asia/Singapore Asia/Tokyo Australia/Adelaide Australia/Perth Australia/Sydney Europe/Athens
  Europe/Berlin Europe/Dublin Europe/Lisbon Europe/London Pacific/Auckland Pacific/Honolulu`.split(/\s+/);
const CURRENCIES = Intl.supportedValuesOf('currency');
const STYLES = ['full', 'long', 'medium', 'short'];
const DIGITS = [undefined, 'numeric', '2-digit'];
/** Each of its numbers has one digit, so that padding shows. */
const SAMPLE = Date.UTC(2021, 1, 3, 4, 5, 6);
const NAMED = {
  month: Array.from({ length: 12 }, (_, month) => Date.UTC(2021, month, 3)),
  weekday: Array.from({ length: 7 }, (_, day) => Date.UTC(2021, 1, 7 + day)),
  dayPeriod: Array.from({ length: 24 }, (_, hour) => Date.UTC(2021, 1, 3, hour, 5)),
};
const LETTERS = { year: 'y', month: 'o', day: 'd', hour: 'h', minute: 'm', second: 's' };

/** All combinations of options. The last varies fastest. */
function combinations(choices) {
  const extend = (all, [name, values]) => all.flatMap((one) => values.map((value) => ({ ...one, [name]: value })));
  return Object.entries(choices).reduce(extend, [{}]);
}

function dates(locale) {
  const names = [];
  const formatter = (options) => new Intl.DateTimeFormat(locale, { ...options, timeZone: 'UTC' });
  const pattern = (options) => {
    const format = formatter(options);
    const token = ({ type, value }, at) => {
      if (type === 'timeZoneName') return '%z';
      if (/^\d+$/.test(value)) return `%${value.length === 2 ? LETTERS[type].toUpperCase() : LETTERS[type]}`;
      if (!NAMED[type]) return value.replace(/[\u2009\u202f]/g, ' ');
      const all = NAMED[type].map((time) => format.formatToParts(time)[at].value.replaceAll('\u202f', ' '));
      const list = (new Set(all).size === 2 ? [all[0], all[12]] : all).join('|');
      if (!names.includes(list)) names.push(list);
      return `%${names.indexOf(list)}`;
    };
    return format.formatToParts(SAMPLE).map(token).join('');
  };
  const patterns = (choices) => combinations(choices).map(pattern).join('|');
  const join = (date, time = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }) => {
    const [both, ...halves] = [{ ...date, ...time }, date, time].map(pattern);
    const loose = (text) => new RegExp(text.replace(/[.()]/g, '\\$&'), 'i');
    const joined = both.replace(loose(halves[0]), '{date}').replace(loose(halves[1]), '{time}');
    return joined.includes('%') ? '{date} {time}' : joined;
  };
  const [day, hourCycle] = [{ year: 'numeric', day: 'numeric' }, ['h12', 'h23']];
  const weekday = [undefined, 'short', 'long'];
  return {
    dates: patterns({ weekday, year: DIGITS.slice(0, 2), month: [...DIGITS, 'short', 'long'], day: DIGITS }),
    shortestDate: pattern({ year: '2-digit', month: 'numeric', day: 'numeric' }),
    times: patterns({ hourCycle, hour: DIGITS, minute: DIGITS, second: DIGITS.slice(0, 2) }),
    zoned: pattern({ timeStyle: 'long' }).startsWith('%z') ? '%z {time}' : '{time} %z',
    dateStyles: patterns({ dateStyle: STYLES }),
    timeStyles: patterns({ hourCycle, timeStyle: STYLES }),
    joins: [
      ...STYLES.map((dateStyle) => join({ dateStyle }, { timeStyle: 'short' })),
      ...['long', 'short', '2-digit'].map((month) => join({ ...day, month })),
      join({ weekday: 'long' }),
    ].join('|'),
    hourCycle: formatter({ hour: 'numeric' }).resolvedOptions().hourCycle,
    yearOffset: formatter({ year: 'numeric' }).format(SAMPLE).match(/\d+/)[0] - 2021,
    names,
    hasEnglishEras: pattern({ ...day, month: 'long', era: 'long' }).endsWith('%y Anno Domini'),
  };
}

/** What a locale calls each of `ABBREVIATED_ZONES`, in January and in July. */
function seasonalNames(locale, timeZoneName) {
  return ABBREVIATED_ZONES.flatMap((timeZone) => {
    const format = new Intl.DateTimeFormat(locale, { timeZone, timeZoneName });
    const parts = [0, 6].flatMap((month) => format.formatToParts(Date.UTC(2025, month)));
    return parts.filter(({ type }) => type === 'timeZoneName').map(({ value }) => value);
  });
}

const ENGLISH_ZONE_NAMES = seasonalNames('en', 'long');

function zoneAbbreviations(locale) {
  const pairs = seasonalNames(locale, 'short').map((short, at) => [ENGLISH_ZONE_NAMES[at], short]);
  return Object.fromEntries(pairs.filter(([, short]) => !/\d/.test(short)));
}

/** The entries of `own` that `base` lacks. */
function differences(own, base) {
  const differs = ([key, value]) => JSON.stringify(value) !== JSON.stringify(base[key]);
  return Object.fromEntries(Object.entries(own).filter(differs));
}

/** How one style writes numbers. It has a pattern for positive ones, and one for negative ones. */
function layout(locale, options) {
  const format = new Intl.NumberFormat(locale, { ...options, minimumFractionDigits: 0, maximumFractionDigits: 1 });
  const unit = options.style === 'percent' ? 0.01 : 1;
  const parts = (number) => format.formatToParts(number * unit);
  const values = (type, number) => parts(number).flatMap((one) => (one.type === type ? one.value : []));
  const token = ({ type, value }) => ({ integer: '#', currency: '¤', minusSign: '-' })[type] ?? value;
  return {
    point: values('decimal', 0.5)[0],
    group: values('group', 1e6)[0],
    minus: values('minusSign', -1)[0],
    groupsFrom: values('group', 1000).length > 0 ? 4 : 5,
    groupDigits: values('integer', 1e6)[1].length,
    patterns: [1, -1].map((number) => parts(number).map(token).join('')),
  };
}

function symbols(locale) {
  const symbol = (currency) => {
    const parts = new Intl.NumberFormat(locale, { style: 'currency', currency }).formatToParts(1);
    return [currency, parts.find(({ type }) => type === 'currency')?.value ?? ''];
  };
  return Object.fromEntries(CURRENCIES.map(symbol));
}

const CODES = Object.fromEntries(CURRENCIES.map((code) => [code, code]));
const ENGLISH_SYMBOLS = symbols('en');

function compactSamples(locale) {
  const formats = ['short', 'long'].map(
    (compactDisplay) => new Intl.NumberFormat(locale, { notation: 'compact', compactDisplay }),
  );
  return formats.flatMap(({ format }) => [1e3, 1e5, 1e6, 1e9, 1e12].map(format)).join();
}

function numbers(locale) {
  const money = (currency) => layout(locale, { style: 'currency', currency, currencyDisplay: 'narrowSymbol' });
  const decimal = layout(locale, {});
  const currency = money('KRW');
  return {
    decimal,
    percent: differences(layout(locale, { style: 'percent' }), decimal),
    currency: differences(currency, decimal),
    euro: differences(money('EUR'), currency),
    symbols: differences(symbols(locale), locale === 'en' ? CODES : ENGLISH_SYMBOLS),
    hasEnglishCompacts: compactSamples(locale) === compactSamples('en'),
  };
}

/** Returns `null` for another language, and for digits or a calendar that the runtime lacks. */
function formats(locale) {
  const { calendar, numberingSystem } = new Intl.DateTimeFormat(locale).resolvedOptions();
  const isWritable = numberingSystem === 'latn' && ['gregory', 'buddhist'].includes(calendar);
  if (!isWritable || !LANGUAGES.includes(locale.split('-')[0])) return null;
  return { ...dates(locale), zoneAbbreviations: zoneAbbreviations(locale), ...numbers(locale) };
}

/** All locales of CLDR, each after its language. ICU cannot list them, but FormatJS has a file for each. */
function allLocales() {
  const files = readdirSync(new URL('../node_modules/@formatjs/intl-listformat/locale-data', import.meta.url));
  const tags = files.flatMap((file) => /(.*)\.js$/.exec(file)?.[1] ?? []);
  const withRegion = (tag) => {
    const { language, region } = new Intl.Locale(tag).maximize();
    return region ? `${language}-${region}` : language;
  };
  return Intl.DateTimeFormat.supportedLocalesOf([...tags, ...tags.map(withRegion)]).sort();
}

/** The row of a region or script has only what differs from its language. Locales with equal rows share a line. */
function localeLines() {
  const languages = new Map();
  const rows = new Map();
  for (const locale of allLocales()) {
    const own = formats(locale);
    const language = languages.get(locale.split('-')[0]);
    if (language === null) continue;
    if (!language) languages.set(locale, own);
    const row = JSON.stringify(own && differences(own, language ?? {}));
    rows.set(row, [...(rows.get(row) ?? []), locale]);
  }
  return Array.from(rows, ([row, locales]) => `${locales.join(' ')}\t${row}`);
}

const write = (name, lines) => writeFileSync(new URL(name, import.meta.url), `${lines.join('\n')}\n`);
write('locales.txt', [
  `# Generated from CLDR ${process.versions.cldr}. Copyright Unicode, Inc. SPDX-License-Identifier: Unicode-3.0`,
  ...localeLines(),
]);

/** Reads a slim TZif file (RFC 8536 section 3): the periods of the past with their ends, and the present rule. */
function history(file) {
  const header = file.indexOf('TZif', 4);
  const [changes, types] = [file.readUInt32BE(header + 32), file.readUInt32BE(header + 36)];
  const [times, indexes, records] = [0, 8, 9].map((bytes) => header + 44 + bytes * changes);
  const abbreviation = (at) => file.toString('latin1', records + 6 * types + at).split('\0')[0];
  const kind = (_, at) => [file.readInt32BE(records + 6 * at), abbreviation(file[records + 6 * at + 5])];
  return {
    rule: file.toString('latin1').split('\n').at(-2),
    kinds: Array.from({ length: types }, kind),
    ends: Array.from({ length: changes }, (_, at) => Number(file.readBigInt64BE(times + 8 * at))),
    periods: [0, ...file.subarray(indexes, records - 1)],
  };
}

/** The English names of a zone in winter and in summer, by the minutes east of UTC. */
function zoneNames(timeZone, year) {
  const name = (month) => {
    const text = (timeZoneName) =>
      new Intl.DateTimeFormat('en', { timeZone, timeZoneName }).formatToParts(Date.UTC(year, month)).at(-1).value;
    return [-Date.parse(`1 Jan 1970 00:00 ${text('longOffset')}`) / 60_000, text('long')];
  };
  return timeZone === 'Factory' ? {} : Object.fromEntries([0, 6].map(name));
}

const [source, compiled] = [
  `${process.env.TZDIR ?? '/usr/share/zoneinfo'}/tzdata.zi`,
  mkdtempSync(`${tmpdir()}/zones`),
];
const [tzdata, zones] = [readFileSync(source, 'latin1'), new Map()];
const version = tzdata.match(/version (\S+)/)[1];
execFileSync('zic', ['-b', 'slim', '-d', compiled, source]);
for (const [, name] of tzdata.matchAll(/^(?:Z|L \S+) (\S+)/gm)) {
  const row = JSON.stringify({
    ...history(readFileSync(`${compiled}/${name}`)),
    names: zoneNames(name, parseInt(version)),
  });
  zones.set(row, [...(zones.get(row) ?? []), name]);
}
rmSync(compiled, { recursive: true });
write('zones.txt', [
  `# Generated from tzdata ${version}, which is in the public domain, and with names from CLDR.`,
  ...Array.from(zones, ([row, names]) => `${names.join(' ')}\t${row}`),
]);
