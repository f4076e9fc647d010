// A graph of a plan's figures over one of its inputs.

import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Card } from './basics.jsx';
import { colour, mount } from './chart.jsx';

const TONES = ['accent', 'violet', 'info'];

/** The first column is the x axis. Its values are evenly spaced or logarithmic, so the rows stand at equal distances. */
export function Curve({ title, formula, columns: [[name, xUnit], ...lines], rows, show }) {
  const element = useRef();
  const [cursor, setCursor] = useState(null);
  useLayoutEffect(() => {
    const font = `11px ${getComputedStyle(document.body).fontFamily}`;
    const axis = { stroke: colour('muted'), font, ticks: { show: false }, grid: { stroke: colour('line'), width: 1 } };
    const options = {
      width: element.current.clientWidth,
      height: 170,
      padding: [8, 30, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: { x: { time: false }, y: { range: (_, __, max) => [0, 1.05 * max || 1] } },
      axes: [
        {
          ...axis,
          size: 24,
          space: 80,
          incrs: [1, 2, 4, 5, 10],
          values: (_, all) => all.map((at) => show(xUnit, rows[at]?.[0])),
        },
        { ...axis, size: 80, values: (_, ticks) => ticks.map((tick) => show(lines[0][1], tick)) },
      ],
      series: [{}, ...lines.map((_, line) => ({ stroke: colour(TONES[line]), width: 1.75 }))],
      hooks: { setCursor: [(chart) => setCursor(chart.cursor.idx ?? null)] },
    };
    const data = [rows.map((_, at) => at), ...lines.map((_, line) => rows.map((row) => row[line + 1]))];
    return mount(options, data, element.current).remove;
  }, [rows]);
  const row = rows[cursor] ?? rows.at(-1) ?? [];
  return (
    <Card title={title} note={formula}>
      <div ref={element} class="chart" role="img" aria-label={title} />
      <p class="legend">
        <span>
          {name} <b>{show(xUnit, row[0])}</b>
        </span>
        {lines.map(([label, unit], line) => (
          <span class={`dot ${TONES[line]}`}>
            {label} <b>{show(unit, row[line + 1])}</b>
          </span>
        ))}
      </p>
    </Card>
  );
}
