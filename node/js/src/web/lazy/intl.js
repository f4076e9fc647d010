// `Intl`: the choice of a locale, numbers, the order of texts, and the classes of FormatJS. `data/generate.mjs` defines
// the tables.

const { part, unsupported, missing, console } = api;
const WITHOUT_CENTS =
  'AFN ALL BIF CLP COP DJF GNF HUF IDR IQD IRR ISK JPY KMF KPW KRW LAK LBP MGA MMK PKR PYG RWF SLL SOS SYP UGX VND VUV XAF XOF XPF YER';
const WITH_MILLS = 'BHD JOD KWD LYD OMR TND';
/** FormatJS has these locales only with their script. */
const WITH_SCRIPT = {
  'sr-BA': 'sr-Cyrl-BA',
  'sr-ME': 'sr-Latn',
  'zh-HK': 'zh-Hant-HK',
  'zh-MO': 'zh-Hant-MO',
  'zh-TW': 'zh-Hant',
};
const COMPACT = { short: ['', 'K', 'M', 'B', 'T'], long: ['', ' thousand', ' million', ' billion', ' trillion'] };

/** Keeps recent results. Clients may choose the keys, so their number and length are bounded. */
function remembering(compute, count) {
  const known = new Map();
  return (key) => {
    if (known.has(key)) return known.get(key);
    if (known.size >= count) known.clear();
    const value = compute(key);
    if (key.length <= 128) known.set(key, value);
    return value;
  };
}

/** The first result of `find` for a tag or for one of its beginnings, from the longest (RFC 4647 section 3.4). */
function lookUp(tag, find) {
  for (const subtags = tag.split('-', 4); subtags.length > 0; subtags.pop()) {
    const found = find(subtags.join('-'));
    if (found) return found;
  }
}

/** Returns nothing for a locale without formats. */
const tablesOf = remembering((tag) => {
  const [name, row] = rowOf(tag) ?? [];
  const own = row && JSON.parse(row);
  if (!own) return undefined;
  const [language] = name.split('-');
  return { ...JSON.parse(host.locale(language)[1]), ...own, tag, language };
}, 64);

/** Returns nothing for a language that CLDR does not know. */
function rowOf(tag) {
  if (!/^([a-z]{2,3}|[a-z]{5,8})(-[a-z\d]{1,8})*$/i.test(tag)) throw new RangeError(`Invalid language tag: ${tag}`);
  if (tag === 'default') return undefined;
  // Only a rare tag, such as `iw` or `en-UK`, has to load the table of aliases.
  return host.locale(tag.split('-u-')[0]) ?? lookUp(Intl.getCanonicalLocales(tag)[0], host.locale);
}

function supportedLocalesOf(locales = []) {
  return [locales].flat().map(String).filter(tablesOf);
}

/** The first of the locales that `Intl[name]` supports. As in ICU, only unknown languages get the default. */
function chooseLocale(name, supportedOf, locales = []) {
  const [supported] = supportedOf(locales);
  if (supported) return supported;
  const known = [locales].flat().map(String).find(rowOf);
  if (known) throw unsupported(`Intl.${name} in ${known}, without a fallback as in ["${known}", "en"],`);
  return 'en-US';
}

function localeOf(name, locales) {
  const locale = tablesOf(chooseLocale(name, supportedLocalesOf, locales));
  if (/-u-(.*-)?nu-(?!latn)/i.test(locale.tag)) throw unsupported(`The numbering system of ${locale.tag}`);
  return locale;
}

/** The digits of `number` times ten to the `shift`. As in ICU, it rounds the shortest decimal form. */
function rounded(number, shift) {
  const [, whole, fraction = '', exponent = 0] = /(\d+)(?:\.(\d+))?(?:e(.*))?/.exec(number);
  const [digits, power] = [BigInt(whole + fraction), BigInt(shift + Number(exponent) - fraction.length)];
  return String(power >= 0 ? digits * 10n ** power : (digits + 10n ** -power / 2n) / 10n ** -power);
}

function magnitude(number) {
  return Number(Number(number).toExponential().split('e')[1]);
}

function numberFormat(locales, options = {}) {
  const locale = localeOf('NumberFormat', locales);
  const { style = 'decimal', notation = 'standard', signDisplay, useGrouping = true } = options;
  const { minimumFractionDigits: least, maximumFractionDigits: most, minimumSignificantDigits } = options;
  const known = {
    style: ['decimal', 'percent', 'currency'],
    notation: locale.hasEnglishCompacts ? ['standard', 'compact'] : ['standard'],
    currencyDisplay: ['symbol', 'narrowSymbol', 'code'],
    currencySign: ['standard'],
    roundingMode: ['halfExpand'],
    roundingIncrement: [1],
    roundingPriority: ['auto'],
    trailingZeroDisplay: ['auto'],
    numberingSystem: ['latn'],
  };
  for (const name in known) {
    if (options[name] !== undefined && !known[name].includes(options[name]))
      throw unsupported(`Intl.NumberFormat with the ${name} "${options[name]}" in ${locale.tag}`);
  }
  if (style === 'currency' && !options.currency) throw new TypeError('Currency code is required with currency style.');
  const [currency, isCompact] = [
    style === 'currency' ? options.currency.toUpperCase() : undefined,
    notation === 'compact',
  ];
  const layout = { ...locale.decimal, ...locale[style], ...(currency === 'EUR' && locale.euro) };
  const cents = !currency || isCompact || WITHOUT_CENTS.includes(currency) ? 0 : WITH_MILLS.includes(currency) ? 3 : 2;
  const minimum = Number(least ?? Math.min(cents, most ?? cents));
  const maximum = Number(most ?? Math.max(minimum, style === 'decimal' ? 3 : cents));
  if (!(minimum >= 0 && minimum <= maximum && maximum <= 100))
    throw new RangeError('maximumFractionDigits value is out of range.');
  const significant = options.maximumSignificantDigits ?? (minimumSignificantDigits && 21);
  let symbol = currency && (locale.symbols[currency] ?? tablesOf('en').symbols[currency] ?? currency);
  if (options.currencyDisplay === 'code') symbol = currency;
  if (options.currencyDisplay === 'narrowSymbol') symbol = /\p{Sc}/u.exec(symbol)?.[0] ?? symbol;

  const digitsOf = (
    number,
    thousands = isCompact ? Math.min(Math.max(Math.floor(magnitude(number) / 3), 0), 4) : 0,
  ) => {
    const shift = (style === 'percent' ? 2 : 0) - 3 * thousands;
    const length = number == 0 ? 1 : magnitude(number) + shift + 1;
    let [kept, places] = [minimum, maximum];
    if (significant) [kept, places] = [(minimumSignificantDigits ?? 1) - length, significant - length];
    else if (isCompact && (least ?? most) === undefined) places = Math.max(2 - length, 0);
    const digits = rounded(number, shift + places).padStart(places + 1, '0') + '0'.repeat(Math.max(-places, 0));
    const point = digits.length - Math.max(places, 0);
    if (isCompact && point > 3 && thousands < 4) return digitsOf(number, thousands + 1);
    let whole = digits.slice(0, point).padStart(options.minimumIntegerDigits, '0');
    const fraction = digits.slice(point).replace(/0+$/, '').padEnd(kept, '0');
    const parts = fraction
      ? [
          ['decimal', layout.point],
          ['fraction', fraction],
        ]
      : [];
    if (thousands > 0) parts.push(['compact', COMPACT[options.compactDisplay ?? 'short'][thousands]]);
    const isGrouped = useGrouping && whole.length >= layout.groupsFrom;
    for (let size = 3; isGrouped && whole.length > size; size = layout.groupDigits) {
      parts.unshift(['group', layout.group], ['integer', whole.slice(-size)]);
      whole = whole.slice(0, -size);
    }
    return [['integer', whole], ...parts];
  };
  const partsOf = (value) => {
    const isExact = typeof value === 'bigint' || (typeof value === 'string' && /^-?[1-9]\d{0,99}(\.\d+)?$/.test(value));
    const number = isExact ? value : Number(value);
    const digits = /\d/.test(number) ? digitsOf(number) : [number ? ['infinity', '∞'] : ['nan', 'NaN']];
    const [isNegative, isZero] = [number < 0 || Object.is(number, -0), !/[1-9∞]/.test(digits)];
    const signs = { always: true, never: false, exceptZero: !isZero, negative: isNegative && !isZero };
    const pattern = layout.patterns[Number(signs[signDisplay] ?? isNegative)];
    const marks = {
      '#': digits,
      '-': [isNegative ? ['minusSign', layout.minus] : ['plusSign', '+']],
      '%': [['percentSign', '%']],
      '¤': [['currency', symbol]],
    };
    const spaced = /\p{S}$/u.test(symbol) ? pattern : pattern.replace('¤#', '¤\xa0#');
    return [...spaced].flatMap((mark) => marks[mark] ?? [['literal', mark]]);
  };
  const resolved = { style, currency, minimumFractionDigits: minimum, maximumFractionDigits: maximum };
  return formatter(partsOf, { locale: locale.tag, numberingSystem: 'latn', ...options, ...resolved });
}

/** `partsOf` returns pairs of a type and a text. */
function formatter(partsOf, resolved) {
  return {
    format: (given) => partsOf(given).reduce((text, part) => text + part[1], ''),
    formatToParts: (given) => partsOf(given).map(([type, value]) => ({ type, value })),
    resolvedOptions: () => ({ ...resolved }),
  };
}

/** In the order of the root collation. All come before digits and letters. */
const MARKS = '\t\n\r _-,;:!?.\'"()[]{}@*/\\&#%`^+<=>|~$';
const FOLDED = { ß: 'ss', æ: 'ae', œ: 'oe', ø: 'o\u0338', ł: 'l\u0335', đ: 'd\u0335' };
const LEVELS = { base: [0], accent: [0, 1], case: [0, 2], variant: [0, 1, 2] };

/** What is compared in turn: letters, accents and case. */
const keysOf = remembering((text) => {
  // The acute comes before the grave.
  const cased = text.normalize('NFKD').replaceAll('\u0300', '\u0301\u0300');
  const weigh = (mark) => FOLDED[mark] ?? (MARKS.includes(mark) ? String.fromCharCode(MARKS.indexOf(mark)) : mark);
  const accented = cased.toLowerCase().replace(/[^a-z\d]/g, weigh);
  const plain = (key) => key.replace(/[\u0300-\u036f]/g, '');
  return [plain(accented), accented.replace(/[^\u0300-\u036f]/g, ' '), plain(cased).replace(/\P{Lu}/gu, ' ')];
}, 1 << 14);

const byNumber = remembering((key) => key.replace(/\d+/g, (digits) => digits.padStart(24, '0')), 1 << 14);

function compare(one, other, options) {
  const first = keysOf(options?.numeric ? byNumber(one) : one);
  const second = keysOf(options?.numeric ? byNumber(other) : other);
  for (const level of LEVELS[options?.sensitivity ?? 'variant']) {
    if (first[level] !== second[level]) return first[level] < second[level] ? -1 : 1;
  }
  return 0;
}

/** These constructors also work without `new`. */
function constructorOf(name, make, lacks) {
  function Constructor(locales, options) {
    return Object.assign(Object.create(Constructor.prototype), make(locales, options));
  }
  // FormatJS takes this method from the prototype.
  Constructor.prototype.formatToParts = function (value) {
    return this.formatToParts(value);
  };
  Object.assign(Constructor.prototype, missing(`Intl.${name}`, lacks));
  return { [name]: Object.assign(Constructor, { supportedLocalesOf }) };
}

const checkOrder = remembering((tags) => {
  if (!/^(de|en|fr|id|it|nl|pt|$)/.test(tags)) console.warn(`The order of texts in ${tags} is not supported.`);
}, 64);

function collator(locales = [], options) {
  checkOrder(String(locales));
  return { compare: (one, other) => compare(`${one}`, `${other}`, options) };
}

function formatJs(name) {
  const exports = part(`@formatjs/intl-${name.toLowerCase()}`);
  return exports[name] ?? exports.default;
}

/** The package gets one text at a time, because it can mistake a list for a `Locale`. */
function getCanonicalLocales(locales = []) {
  const canonical = [locales].flat().flatMap((tag) => formatJs('getCanonicalLocales')(String(tag)));
  return [...new Set(canonical)];
}

/** A class of FormatJS. It is loaded at its first use, because many libraries only check that it exists. */
function deferredClass(name, prepare = (first) => first) {
  function Class(first, options) {
    Object.setPrototypeOf(Class.prototype, formatJs(name).prototype);
    return Reflect.construct(formatJs(name), [prepare(first), options], new.target);
  }
  // Others check for a method before they make an instance.
  Object.setPrototypeOf(Class.prototype, new Proxy({}, { has: (_, key) => key in formatJs(name).prototype }));
  return Object.defineProperty(Class, 'name', { value: name });
}

/** Such a class that also loads the data of each locale when it is first asked for. */
function localizedClass(name) {
  const addExactly = (tag) => {
    const locale = WITH_SCRIPT[tag] ?? tag;
    const data = part(`@formatjs/intl-${name.toLowerCase()}/${locale}`);
    if (data) formatJs(name).__addLocaleData({ data, locale });
    return data && locale;
  };
  const add = remembering((tag) => lookUp(tag, addExactly), 64);
  const supportedLocalesOf = (locales) => Intl.getCanonicalLocales(locales).filter(add);
  const Class = deferredClass(name, (locales) => add(chooseLocale(name, supportedLocalesOf, locales)));
  return Object.assign(Class, { supportedLocalesOf });
}

/** Changes the case of the letter I where Azerbaijani, Lithuanian or Turkish differ from other languages. */
function withLocalI(text, kind, language) {
  const isLower = kind === 'Lower';
  if (language !== 'lt' && !isLower) return text.replaceAll('i', 'İ');
  const accented = language !== 'lt' ? /I\p{M}+\u0307/u : isLower ? /[ÌÍĨ]|[IJĮ]\p{M}/u : /\p{SD}\p{M}*\u0307/u;
  if (accented.test(text)) throw unsupported(`toLocale${kind}Case of an accented I or J in ${language}`);
  return language === 'lt' ? text : text.replace(/İ|I\u0307/g, 'i').replaceAll('I', 'ı');
}

const Intl = {
  ...constructorOf('Collator', collator, 'resolvedOptions formatToParts'),
  ...constructorOf(
    'DateTimeFormat',
    (...given) => part('dates').dateFormat(...given),
    'formatRange formatRangeToParts',
  ),
  ...constructorOf('NumberFormat', numberFormat, 'formatRange formatRangeToParts'),
  ListFormat: localizedClass('ListFormat'),
  PluralRules: localizedClass('PluralRules'),
  RelativeTimeFormat: localizedClass('RelativeTimeFormat'),
  Locale: deferredClass('Locale'),
  Segmenter: deferredClass('Segmenter'),
  getCanonicalLocales,
  ...missing('Intl', 'DisplayNames DurationFormat supportedValuesOf'),
};

return { Intl, compare, checkOrder, localeOf, formatter, remembering, withLocalI };
