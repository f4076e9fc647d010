// Draws first visits as SVG: a panel for each server, with the same rows and the same scale of time.

import { extname } from 'node:path';

/** @import { Load, Sample } from './measure.mjs' */

const MARGIN = 16;
const HEADER_HEIGHT = 64;
const LABEL_WIDTH = 150;
const PLOT_WIDTH = 400;
const PANEL_WIDTH = LABEL_WIDTH + PLOT_WIDTH + 2 * MARGIN;
const ROW_HEIGHT = 13;
const COLUMNS_MAX = 2;
const LEGEND =
  'A bar is pale until the response begins. The dashed line is the first paint, and the solid one the LCP.';

/** @type {Record<string, string>} */
const COLOURS = { '.html': '#0072b2', '.css': '#009e73', '.js': '#e69f00', '.png': '#cc79a7' };
const OTHER_COLOUR = '#666';

/**
 * Draws each server's visit with the median LCP. It returns nothing if the samples have no visit.
 * @param {string} title
 * @param {Sample[]} samples The samples of one page on one link.
 */
export function drawWaterfalls(title, samples) {
  const panels = medianLoads(samples);
  if (panels.length === 0) return undefined;

  const paths = [...new Set(panels[0].load.timings.map((timing) => timing.path))];
  const ends = panels.flatMap(({ load }) => [load.largestPaintMs, ...load.timings.map((timing) => timing.endMs)]);
  const panelHeight = (paths.length + 5) * ROW_HEIGHT;
  const groups = panels.map(({ server, load }, index) => {
    const left = MARGIN + LABEL_WIDTH + (index % COLUMNS_MAX) * PANEL_WIDTH;
    const top = HEADER_HEIGHT + MARGIN + Math.floor(index / COLUMNS_MAX) * panelHeight;
    return `<g transform="translate(${left} ${top})">${drawPanel(server, load, paths, Math.max(...ends))}</g>`;
  });

  const width = MARGIN + Math.min(panels.length, COLUMNS_MAX) * PANEL_WIDTH;
  const height = HEADER_HEIGHT + Math.ceil(panels.length / COLUMNS_MAX) * panelHeight;
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" font-family="sans-serif" font-size="10">
<rect width="100%" height="100%" fill="white"/>
<text x="${MARGIN}" y="24" font-size="15" font-weight="bold">${title}</text>
<text x="${MARGIN}" y="42">${LEGEND}</text>
${groups.join('\n')}
</svg>\n`;
}

/** @param {Sample[]} samples */
function medianLoads(samples) {
  const servers = new Set(samples.filter((sample) => sample.first).map((sample) => sample.server));
  return [...servers].map((server) => {
    const loads = samples.filter((sample) => sample.server === server).flatMap((sample) => sample.first ?? []);
    loads.sort((a, b) => a.largestPaintMs - b.largestPaintMs);
    return { server, load: loads[Math.floor(loads.length / 2)] };
  });
}

/** @type {(server: string, load: Load, paths: string[], spanMs: number) => string} */
function drawPanel(server, { firstPaintMs, largestPaintMs, timings }, paths, spanMs) {
  const bottom = paths.length * ROW_HEIGHT;
  /** @param {number} ms */
  const x = (ms) => ((ms / spanMs) * PLOT_WIDTH).toFixed(1);

  const heading = `${server}: first paint ${Math.round(firstPaintMs)} ms, LCP ${Math.round(largestPaintMs)} ms`;
  const shapes = [`<text y="-8" font-size="12" font-weight="bold">${heading}</text>`];

  const tickMs = [100, 200, 500, 1000, 2000].find((step) => spanMs / step <= 8) ?? 5000;
  for (let ms = 0; ms <= spanMs; ms += tickMs) {
    shapes.push(
      `<path d="M${x(ms)} 0V${bottom}" stroke="#ddd"/>`,
      `<text x="${x(ms)}" y="${bottom + ROW_HEIGHT}" text-anchor="middle">${ms / 1000} s</text>`,
    );
  }

  for (const { path, startMs, firstByteMs, endMs } of timings) {
    const y = (paths.indexOf(path) + 0.5) * ROW_HEIGHT;
    const stroke = `stroke="${COLOURS[extname(path)] ?? OTHER_COLOUR}" stroke-width="${ROW_HEIGHT - 4}"`;
    // One more pixel keeps a response of one packet visible.
    shapes.push(
      `<text x="-6" y="${y + 3}" text-anchor="end">${path}</text>`,
      `<path d="M${x(startMs)} ${y}H${x(firstByteMs)}" ${stroke} opacity="0.3"/>`,
      `<path d="M${x(firstByteMs)} ${y}H${x(endMs)}h1" ${stroke}/>`,
    );
  }

  shapes.push(
    `<path d="M${x(firstPaintMs)} 0V${bottom}" stroke="black" stroke-dasharray="4 3"/>`,
    `<path d="M${x(largestPaintMs)} 0V${bottom}" stroke="black"/>`,
  );
  return shapes.join('\n');
}
