// Formats the medians as Markdown.

/**
 * @import { Sample } from './measure.mjs'
 * @import { Server } from './servers.mjs'
 */

/** @type {Record<string, (sample: Sample) => number | undefined>} */
const FIGURES = {
  'first paint, ms': ({ first }) => first?.firstPaintMs,
  'LCP, ms': ({ first }) => first?.largestPaintMs,
  'last part, ms': ({ first }) => first && Math.max(...first.timings.map((timing) => timing.endMs)),
  'kB sent': ({ first }) => first && first.sentBytes / 1000,
  'repeated: first paint, ms': ({ repeated }) => repeated?.firstPaintMs,
  'repeated: LCP, ms': ({ repeated }) => repeated?.largestPaintMs,
  'repeated: kB sent': ({ repeated }) => repeated && repeated.sentBytes / 1000,
  'kB that go ahead of an urgent response': ({ aheadBytes }) => aheadBytes && aheadBytes / 1000,
  'urgent response, ms': ({ urgentMs }) => urgentMs,
};

/**
 * Returns a table with a row for each figure of each page, and a column for each server.
 * @param {Sample[]} samples The samples of one link.
 * @param {Server[]} servers
 */
export function formatTable(samples, servers) {
  const rows = [
    ['page', 'figure', ...servers.map((server) => server.name)],
    ['---', '---', ...servers.map(() => '---:')],
  ];
  for (const page of new Set(samples.map((sample) => sample.page))) {
    for (const [figure, read] of Object.entries(FIGURES)) {
      const medians = servers.map((server) => {
        const own = samples.filter((sample) => sample.page === page && sample.server === server.name);
        return median(own.flatMap((sample) => read(sample) ?? []));
      });
      if (medians.some((value) => value !== undefined)) rows.push([page, figure, ...formatCells(medians, servers)]);
    }
  }
  return rows.map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

/**
 * Formats each server's median, and for a node also the ratio to the best peer's.
 * @param {(number | undefined)[]} medians
 * @param {{isPeer: boolean}[]} servers
 */
export function formatCells(medians, servers) {
  const ofPeers = medians.filter((_, column) => servers[column].isPeer).filter((value) => value !== undefined);
  return medians.map((value, column) => {
    if (value === undefined) return 'failed';
    const text = value.toLocaleString('en', { maximumFractionDigits: value < 20 ? 1 : 0 });
    if (servers[column].isPeer || ofPeers.length === 0) return text;
    return `${text} (${(value / Math.min(...ofPeers)).toFixed(2)})`;
  });
}

/** @param {number[]} values */
export function median(values) {
  if (values.length === 0) return undefined;
  const sorted = [...values].sort((a, b) => a - b);
  const middle = (sorted.length - 1) / 2;
  return (sorted[Math.floor(middle)] + sorted[Math.ceil(middle)]) / 2;
}
