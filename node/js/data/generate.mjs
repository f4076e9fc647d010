// Writes `locales.txt` from the CLDR of Node.js, and `zones.txt` from the tzdata in TZDIR with `zic`: node generate.mjs

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';

const LOCALES =
  `en en-AU en-CA en-GB en-IN cs da de de-CH el es es-AR es-CL es-CO es-MX fi fr fr-CA he hu id it ja ko nb
  nl pl pt pt-PT ro ru sv th tr uk vi zh zh-HK zh-TW`.split(/\s+/);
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
  };
}

function numbers(locale) {
  const parts = (number, options, tag = locale) => new Intl.NumberFormat(tag, options).formatToParts(number);
  const part = (type, ...given) => parts(...given).find((one) => one.type === type)?.value;
  const token = ({ type, value }) => ({ integer: '#', currency: '¤', minusSign: '-' })[type] ?? value;
  const pattern = (options) => [1, -1].map((number) => parts(number, options).map(token).join(''));
  const symbol = (currency, tag) => part('currency', 1, { style: 'currency', currency }, tag);
  const own = CURRENCIES.filter((code) => symbol(code) !== (locale === 'en' ? code : symbol(code, 'en')));
  return {
    point: part('decimal', 0.5),
    group: part('group', 1e6),
    minus: part('minusSign', -1),
    groupsFrom: part('group', 1000) ? 4 : 5,
    groupDigits: parts(1e6)[2].value.length,
    decimal: pattern(),
    percent: pattern({ style: 'percent' }),
    currency: pattern({ style: 'currency', currency: 'JPY', currencyDisplay: 'narrowSymbol' }),
    symbols: Object.fromEntries(own.map((code) => [code, symbol(code)])),
  };
}

const write = (name, lines) => writeFileSync(new URL(name, import.meta.url), `${lines.join('\n')}\n`);
write('locales.txt', [
  `# Generated from CLDR ${process.versions.cldr}. Copyright Unicode, Inc. SPDX-License-Identifier: Unicode-3.0`,
  ...LOCALES.map((locale) => `${locale}\t${JSON.stringify({ ...dates(locale), ...numbers(locale) })}`),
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
