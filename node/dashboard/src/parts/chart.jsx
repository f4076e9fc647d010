// A graph over time. Zooming changes the range of the whole page, so the node answers with finer steps.

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { moment } from '../format.js';
import { Card } from './basics.jsx';
import { resetZoom, zoom } from './range.jsx';

const HEIGHT = 170;
const HELP = 'Drag to zoom. Arrow keys read values, plus and minus zoom, 0 resets.';
export const colour =
  (name, alpha = '') =>
  () =>
    getComputedStyle(document.body).getPropertyValue(`--${name}`).trim() + alpha;

/** Each of `lines` has a `label`, a `tone`, and a `value` function of a point and its length in seconds. */
export function Chart({ title, lines, format, top, report }) {
  const [element, plot] = [useRef(), useRef()];
  const [cursor, setCursor] = useState(null);
  const data = useMemo(() => columnsOf(report, lines), [report]);
  useLayoutEffect(() => {
    const { chart, remove } = mount(options(lines, format, top, setCursor), data, element.current);
    plot.current = chart;
    return remove;
  }, []);
  useLayoutEffect(
    () => plot.current.setData(data.map((column, at) => (at > 1 ? withoutZeros(column) : column))),
    [data],
  );

  const [times, ...values] = data;
  const at = Math.min(cursor ?? Infinity, times.length - 1);
  function onKeyDown(event) {
    if (!times.length || event.ctrlKey || event.metaKey || event.altKey) return;
    const span = report.to - report.from;
    const move = (by) =>
      plot.current.setCursor({ left: plot.current.valToPos(times[at + by] ?? times[at], 'x'), top: 1 });
    const around = (half) => zoom(times[at] - half, times[at] + half);
    const keys = {
      ArrowLeft: () => move(-1),
      ArrowRight: () => move(1),
      '+': () => around(span / 4),
      '-': () => around(span),
      0: resetZoom,
    };
    keys[event.key]?.();
  }
  return (
    <Card title={title} note={cursor !== null && at >= 0 && moment(1000 * times[at])}>
      <div
        ref={element}
        class="chart"
        tabindex="0"
        role="img"
        aria-label={`${title} over time. ${HELP}`}
        onKeyDown={onKeyDown}
        onDblClick={resetZoom}
      />
      <p class="legend">
        {lines.map(({ label, tone }, line) => (
          <span class={`dot ${tone}`}>
            {label} <b>{format(values[line][at])}</b>
          </span>
        ))}
      </p>
    </Card>
  );
}

/** Draws a graph that follows the width of its element and the theme. */
export function mount(options, data, element) {
  const chart = new uPlot(options, data, element);
  const sizes = new ResizeObserver(([{ contentRect }]) => chart.setSize({ width: contentRect.width, height: HEIGHT }));
  const themes = new MutationObserver(() => chart.redraw());
  sizes.observe(element);
  themes.observe(document.documentElement, { attributes: true });
  function remove() {
    sizes.disconnect();
    themes.disconnect();
    chart.destroy();
  }
  return { chart, remove };
}

/** The step under way counts for the time that it has lasted, once that is long enough for a rate. */
function columnsOf(report, lines) {
  const seconds = (point) => Math.min(report.step_s, report.now_ms / 1000 - point.time);
  const points = report?.series.filter((point) => seconds(point) >= Math.min(report.step_s, 15)) ?? [];
  return [
    points.map(({ time }) => time),
    ...lines.map(({ value }) => points.map((point) => value(point, seconds(point)))),
  ];
}

/** Only the first line is drawn where it stays at zero, so that a graph without errors has no red in it. */
const withoutZeros = (values) => values.map((value, at) => (value || values[at - 1] || values[at + 1] ? value : null));

function options(lines, format, top, onCursor) {
  const axis = {
    stroke: colour('muted'),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  const times = [
    [28 * 86_400, '{MMM} {YYYY}'],
    [86_400, '{MMM} {D}'],
    [3 * 3600, '{WWW} {HH}:{mm}'],
    [60, '{HH}:{mm}'],
    [0, '{HH}:{mm}:{ss}'],
  ];
  return {
    width: 300,
    height: HEIGHT,
    padding: [8, 18, 0, 0],
    legend: { show: false },
    cursor: {
      y: false,
      drag: { setScale: false, dist: 5 },
      sync: { key: 'page', filters: { pub: (type) => type === 'mousemove' } },
    },
    scales: {
      x: { range: (_, min, max) => (min === max && min ? [min - 5, max + 5] : [min, max]) },
      y: { range: (_, __, max) => [0, top ?? (1.1 * max || 1)] },
    },
    axes: [
      { ...axis, size: 24, space: 75, grid: { show: false }, values: times },
      {
        ...axis,
        size: 24 + 5.5 * format(888).length,
        grid: { stroke: colour('line'), width: 1 },
        values: (_, ticks) => ticks.map(format.tick ?? format),
      },
    ],
    series: [
      {},
      ...lines.map(({ tone }, line) => ({
        stroke: colour(tone),
        fill: line === 0 ? colour(tone, '1c') : undefined,
        width: 1.75,
        points: { show: false, size: 5, fill: colour(tone), filter: isolatedPoints },
      })),
    ],
    hooks: { setCursor: [(chart) => onCursor(chart.cursor.idx ?? null)], setSelect: [zoomToSelection] },
  };
}

/** A value between two gaps has no line, so it is drawn as a point. */
function isolatedPoints(chart, line) {
  return chart.data[line].flatMap((value, at, all) =>
    value != null && all[at - 1] == null && all[at + 1] == null ? [at] : [],
  );
}

function zoomToSelection(chart) {
  const { left, width } = chart.select;
  if (width > 0) zoom(chart.posToVal(left, 'x'), chart.posToVal(left + width, 'x'));
  chart.setSelect({ width: 0, height: 0 }, false);
}
