// Numbers and times for people. Rounding keeps three digits, but rates and shares have one decimal at most.

const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 }).format;
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
const orDash = (format) => (value) => (Number.isFinite(value) ? format(value) : '–');

const scaled = (base, units) =>
  orDash((value) => {
    const power = Math.max(
      0,
      units.findLastIndex((_, power) => value >= base ** power),
    );
    return `${digits(value / base ** power)} ${units[power]}`;
  });

export const count = orDash((value) => (value < 1e6 ? value.toLocaleString('en') : compact(value)));
const tenths = (value) => (value > 0 && value < 0.05 ? '<0.1' : compact(value < 10 ? value.toFixed(1) : value));
export const rate = orDash((value) => `${tenths(value)}/s`);
/** The marks of an axis are round already, and must differ. */
rate.tick = (value) => `${compact(value)}/s`;
export const percent = orDash((ratio) => `${tenths(100 * ratio)} %`);
export const bytes = scaled(1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']);
export const bitrate = scaled(1000, ['bit/s', 'kbit/s', 'Mbit/s', 'Gbit/s', 'Tbit/s']);
export const millis = scaled(1000, ['ms', 's']);
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

export const date = (time) => new Date(time).toLocaleDateString([], { dateStyle: 'medium' });

/** The time of day, with the date unless it is today. */
export function moment(time) {
  const clock = new Date(time).toLocaleTimeString([], { hourCycle: 'h23' });
  return date(time) === date(Date.now()) ? clock : `${date(time)} ${clock}`;
}

export function duration(ms) {
  const units = Object.entries({ year: 365 * 86_400_000, day: 86_400_000, hour: 3_600_000, minute: 60_000 });
  const [unit, length] = units.find(([, length]) => ms >= 2 * length) ?? ['second', 1000];
  return plural(Math.floor(ms / length), unit);
}

/** The first names, and how many follow. */
export const some = (names, shown = 3) =>
  names.slice(0, shown).join(', ') + (names.length > shown ? ` and ${names.length - shown} more` : '');

export const lines = (text) =>
  text
    .trim()
    .split(/\s*\n\s*/)
    .filter(Boolean);

/** The entries of a text field, separated by white space or commas. */
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);
