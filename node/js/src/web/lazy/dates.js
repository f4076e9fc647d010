// `Intl.DateTimeFormat` and time zones. `data/generate.mjs` defines the patterns and their order.

const { localeOf, formatter, remembering } = api.part('intl');
const STYLES = ['full', 'long', 'medium', 'short'];
const DIGITS = [undefined, 'numeric', '2-digit'];
const ERAS = { narrow: ['B', 'A'], short: ['BC', 'AD'], long: ['Before Christ', 'Anno Domini'] };
const MINUTE_MS = 60_000;

function minutesOf(text) {
  const [, sign, hours, minutes = 0] = /([+-]?)(\d\d?):?(\d\d)?/.exec(text);
  return (sign === '-' ? -1 : 1) * (60 * hours + Number(minutes));
}

/** The local time of a rule such as `M3.5.0/1`: in March, on the last Sunday, at one. */
function changeIn(year, rule) {
  const [, month, week, weekday, time = '2'] = /M(\d+)\.(\d)\.(\d)(?:\/(.*))?/.exec(rule);
  let day = 1 + ((weekday - new Date(Date.UTC(year, month - 1)).getUTCDay() + 7) % 7) + 7 * (week - 1);
  if (day > new Date(Date.UTC(year, month, 0)).getUTCDate()) day -= 7;
  return Date.UTC(year, month - 1, day, 0, minutesOf(time));
}

/** Reads a zone's past changes, and its present rule of POSIX. `at` gives the minutes east of UTC and the abbreviation. */
const zoneOf = remembering((wanted) => {
  if (/^[+-]\d\d(:?\d\d)?$/.test(wanted)) return { name: wanted, at: () => [minutesOf(wanted), ''] };
  const [name, row] = host.zone(wanted) ?? [];
  if (!name) throw new RangeError(`Invalid time zone specified: ${wanted}`);
  const { rule, kinds, ends, periods, names } = JSON.parse(row);
  const [offsets, start, end] = rule.split(',');
  const [, winterName, west, summerName, summerWest] = /(<.*?>|[a-z]+)([-\d:]+)(<.*?>|[a-z]+)?(.*)/i.exec(offsets);
  const winter = -minutesOf(west);
  const summer = summerWest ? -minutesOf(summerWest) : winter + 60;
  const isSummer = (time) => {
    const year = new Date(time).getUTCFullYear();
    const [from, until] = [changeIn(year, start) - winter * MINUTE_MS, changeIn(year, end) - summer * MINUTE_MS];
    return from < until ? time >= from && time < until : time >= from || time < until;
  };
  const at = (time) => {
    if (!(time < 1000 * ends.at(-1))) return start && isSummer(time) ? [summer, summerName] : [winter, winterName];
    const [seconds, abbreviation] = kinds[periods[ends.findIndex((end) => time < 1000 * end)]];
    return [seconds / 60, abbreviation];
  };
  return { name, at, names };
}, 64);

function padded(number, length = 2) {
  return String(number).padStart(length, '0');
}

function zoneText(zone, time, style, locale) {
  const [offset, abbreviation] = zone.at(time);
  const englishName = zone.names?.[offset];
  const localAbbreviation = abbreviation === 'UTC' ? abbreviation : locale.zoneAbbreviations[englishName];
  if (style === 'short' && localAbbreviation) return localAbbreviation;
  if (style === 'long' && locale.language === 'en' && englishName) return englishName;
  const [start, hours, minutes] = [
    offset < 0 ? 'GMT-' : 'GMT+',
    Math.trunc(Math.abs(offset) / 60),
    Math.trunc(Math.abs(offset) % 60),
  ];
  if (style.startsWith('long')) return `${start}${padded(hours)}:${padded(minutes)}`;
  return start + hours + (minutes ? `:${minutes}` : '');
}

function calendarOf(locale) {
  return locale.yearOffset ? 'buddhist' : 'gregory';
}

function patternOf(locale, options, is24) {
  const { dateStyle, timeStyle, weekday, year, month, day, hour, minute, second } = options;
  const position = (name, values) => {
    const at = values.indexOf(options[name]);
    if (at < 0) throw api.unsupported(`Intl.DateTimeFormat with the ${name} "${options[name]}"`);
    return at;
  };
  const pick = (list, at) => locale[list].split('|')[at];
  position('dayPeriod', [undefined]);
  position('numberingSystem', [undefined, 'latn']);
  position('era', [undefined, ...(year && locale.hasEnglishEras ? Object.keys(ERAS) : [])]);
  position('calendar', [undefined, calendarOf(locale)]);
  let date, time, join;
  if (dateStyle || timeStyle) {
    date = dateStyle && pick('dateStyles', (join = position('dateStyle', STYLES)));
    time = timeStyle && pick('timeStyles', 4 * is24 + position('timeStyle', STYLES));
  } else {
    const [weekdays, months] = [
      position('weekday', [undefined, 'short', 'long']),
      position('month', [...DIGITS, 'short', 'long']),
    ];
    if (weekday || year || month || day)
      date = pick('dates', 30 * weekdays + (year ? 15 : 0) + 3 * months + position('day', DIGITS));
    if (hour || minute || second)
      time = pick(
        'times',
        18 * is24 + 6 * position('hour', DIGITS) + 2 * position('minute', DIGITS) + (second ? 1 : 0),
      );
    if (options.era) date = date.replace('%y', '%y %e');
    else if (`${year} ${month} ${day}` === '2-digit numeric numeric' && !weekday) date = locale.shortestDate;
    if (year === '2-digit') date = date.replace('%y', '%Y');
    if (options.fractionalSecondDigits) time = time?.replace(/%s/i, `$&${locale.decimal.point}%f`);
    if (options.timeZoneName) time = time ? locale.zoned.replace('{time}', time) : '%z';
    join = { long: 4, short: 5 }[month] ?? (year || month || day ? 6 : 7);
  }
  return date && time ? pick('joins', join).replace('{date}', date).replace('{time}', time) : date || time;
}

/** `kind` is what stands between `toLocale` and `String`, if such a method asks. */
function withDefaults(options, kind) {
  const hasDate = options.weekday || options.year || options.month || options.day;
  const hasTime = options.hour || options.minute || options.second;
  if (options.dateStyle || options.timeStyle || (hasDate && kind !== 'Time') || (hasTime && kind !== 'Date'))
    return options;
  return {
    ...options,
    ...(kind !== 'Time' && { year: 'numeric', month: 'numeric', day: 'numeric' }),
    ...((kind === 'Time' || kind === '') && { hour: 'numeric', minute: 'numeric', second: 'numeric' }),
  };
}

function dateFormat(locales, given = {}, kind) {
  const [locale, options] = [localeOf('DateTimeFormat', locales), withDefaults(given, kind)];
  const calendar = /-u-(?:.*-)?ca-(\w+)/.exec(locale.tag)?.[1];
  if (calendar && calendar !== calendarOf(locale)) throw api.unsupported(`The calendar of ${locale.tag}`);
  const { timeZone = 'UTC', hour12, hourCycle = /-hc-(h\d\d)/.exec(locale.tag)?.[1] ?? locale.hourCycle } = options;
  const zone = zoneOf(String(timeZone));
  const cycle = hour12 === undefined ? hourCycle : !hour12 ? 'h23' : locale.language === 'ja' ? 'h11' : 'h12';
  const hours = cycle >= 'h23' ? 24 : 12;
  const tokens = patternOf(locale, options, hours === 24).match(/%.|[^%]+/g);
  const zoneStyle = options.timeZoneName ?? (options.timeStyle === 'full' ? 'long' : 'short');
  const partsOf = (value = Date.now()) => {
    const time = new Date(Number(value)).getTime();
    if (Number.isNaN(time)) throw new RangeError('Invalid time value');
    const local = new Date(time + Math.round(zone.at(time)[0] * MINUTE_MS));
    const year = local.getUTCFullYear() + locale.yearOffset;
    const numbers = {
      e: ['era', ERAS[options.era]?.[Number(year > 0)]],
      y: ['year', year > 0 ? year : 1 - year],
      o: ['month', local.getUTCMonth() + 1],
      d: ['day', local.getUTCDate()],
      h: ['hour', local.getUTCHours() % hours || (cycle === `h${hours}` ? hours : 0)],
      m: ['minute', local.getUTCMinutes()],
      s: ['second', local.getUTCSeconds()],
      f: ['fractionalSecond', padded(local.getUTCMilliseconds(), 3).slice(0, options.fractionalSecondDigits)],
    };
    return tokens.map((token) => {
      if (token[0] !== '%') return ['literal', token];
      if (token === '%z') return ['timeZoneName', zoneText(zone, time, zoneStyle, locale)];
      const [type, number] = numbers[token[1].toLowerCase()] ?? [];
      if (type) return [type, token[1] in numbers ? String(number) : padded(number % 100)];
      const names = locale.names[token[1]].split('|');
      if (names.length === 12) return ['month', names[local.getUTCMonth()]];
      if (names.length === 7) return ['weekday', names[local.getUTCDay()]];
      return ['dayPeriod', names[Math.trunc((local.getUTCHours() * names.length) / 24)]];
    });
  };
  return formatter(partsOf, {
    locale: locale.tag,
    calendar: calendarOf(locale),
    numberingSystem: 'latn',
    ...options,
    ...((options.hour || options.timeStyle) && { hourCycle: cycle, hour12: hours === 12 }),
    timeZone: zone.name,
  });
}

function localeText(date, kind, locales, options) {
  return Number.isNaN(date.getTime()) ? 'Invalid Date' : dateFormat(locales, options, kind).format(date);
}

return { dateFormat, localeText };
