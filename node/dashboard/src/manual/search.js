// Ranks the sections of the manual for a query.

/** @typedef {{ url: string, page: string, heading: string, text: string }} Section */

const RESULTS_MAX = 20;
const EXCERPT_LENGTH = 180;

/**
 * The sections that have every word of the query, best first, each with an excerpt as its text.
 * @param {Section[]} sections
 * @param {string} query
 * @returns {Section[]}
 */
export function search(sections, query) {
  const words = (query.toLowerCase().match(/[\p{L}\d_]+/gu) ?? []).map(stem);
  if (!words.length) return [];
  const patterns = words.map((word) => new RegExp(`(?:\\b|_)${word}`, 'gi'));
  const phrase = new RegExp(`\\b${words.join('\\w*\\W+')}`, 'gi');

  const found = sections.flatMap((section) => {
    const scores = patterns.map((pattern) => scoreOf(section, pattern));
    if (scores.includes(0)) return [];
    return [{ section, score: scores.reduce((sum, score) => sum + score, 2 * scoreOf(section, phrase)) }];
  });
  found.sort((one, other) => other.score - one.score);
  return found
    .slice(0, RESULTS_MAX)
    .map(({ section }) => ({ ...section, text: excerpt(section.text, [phrase, ...patterns]) }));
}

/**
 * Drops an English ending, so that "purges" finds "purging".
 * @param {string} word
 */
function stem(word) {
  return word.replace(/(?<=.{4})(ing|ed|es|e|s)$/, '');
}

/**
 * Titles count most. Repetitions count ever less, or the longest tables would always win.
 * @param {Section} section
 * @param {RegExp} pattern
 */
function scoreOf({ page, heading, text }, pattern) {
  const [inPage, inHeading, inText] = [page, heading, text].map((part) => part.match(pattern)?.length ?? 0);
  return Math.sign(inPage) + 2 * Math.sign(inHeading) + (2 * inText) / (inText + 2);
}

/**
 * The text around the first pattern that it has.
 * @param {string} text
 * @param {RegExp[]} patterns
 */
function excerpt(text, patterns) {
  const match = patterns.map((pattern) => text.search(pattern)).find((at) => at >= 0) ?? 0;
  const start = text.lastIndexOf(' ', match - EXCERPT_LENGTH / 3) + 1;
  const end = start + EXCERPT_LENGTH;
  return `${start ? '…' : ''}${text.slice(start, end)}${end < text.length ? '…' : ''}`;
}
