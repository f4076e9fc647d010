// Writes `locales.txt` from the CLDR of Node.js, and `zones.txt` from the tzdata in TZDIR: node generate.mjs

import { readFileSync, writeFileSync } from 'node:fs';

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

const read = (name) => readFileSync(`${process.env.TZDIR ?? '/usr/share/zoneinfo'}/${name}`, 'latin1');
const zones = new Map();
for (const [, name] of read('tzdata.zi').matchAll(/^(?:Z|L \S+) (\S+)/gm)) {
  // A TZif file ends with its present rule (RFC 8536 section 3.3).
  const rule = read(name).split('\n').at(-2);
  zones.set(rule, [...(zones.get(rule) ?? []), name]);
}
write('zones.txt', [
  `# Generated from tzdata ${read('tzdata.zi').match(/version (\S+)/)[1]}, which is in the public domain.`,
  ...Array.from(zones, ([rule, names]) => `${names.join(' ')}\t${rule}`),
]);
