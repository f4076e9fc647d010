// The PoPs on a map that fits them. Without zoom, one unit of the drawing is one degree; build.js provides LAND.

import { plural, rate } from '../format.js';
import { gravestFirst } from '../mesh.js';
import { link } from '../route.js';

/** Markers are at least this far apart. */
const SPACING = 9;
const ZOOM_MAX = 4;
/** More PoPs than this have no room for names, nor for moving apart. */
const UNCROWDED_MAX = 100;
/** A crowded map names this many PoPs that need a look, which is one row of those without a location. */
const NAMED_MAX = 7;
/** The room for a label at the largest type size. */
const [LETTER, LINE] = [6, 10];

/** With `delayOf`, a ring leaves each PoP after that many seconds. */
export function WorldMap({ pops, delayOf }) {
  const busiest = Math.max(1, ...pops.map((pop) => pop.rate ?? 0));
  const view = viewOf(pops);
  const isCrowded = pops.length > UNCROWDED_MAX;
  const markers = isCrowded ? crowdedMarkers(pops, view) : withLabels(place(pops, view));
  const scale = isCrowded ? 0.5 : 1;
  const grid = view.zoom > 1.5 ? 1 : 2;
  return (
    <svg class="map" viewBox="-180 -72 360 144" role="group" aria-label="Map of the PoPs">
      <path
        class="land"
        d={LAND[grid]}
        stroke-width={0.6 * grid}
        stroke-dasharray={`0 ${grid}`}
        transform={`scale(${view.zoom}) translate(${-view.longitude} ${view.latitude})`}
      />
      {markers.length < pops.length && (
        <text class="caption" x="-177" y="-64">
          Not shown: {plural(pops.length - markers.length, 'PoP')} without a location
        </text>
      )}
      {markers.some(({ pop }) => !pop.location) && (
        <text class="caption" x="-177" y="64">
          No location:
        </text>
      )}
      {markers.map(({ pop, x, y, label }) => (
        <a
          key={pop.id}
          href={link('traffic', { pop: pop.id })}
          class={pop.health.tone}
          transform={`translate(${x} ${y})`}
        >
          <title>{`${pop.name}: ${pop.health.text}, ${rate(pop.rate)}`}</title>
          <circle class="load" r={scale * (3.5 + 6 * Math.sqrt((pop.rate ?? 0) / busiest))} />
          <circle r={label ? 2.3 : 1.2} />
          {delayOf && !isCrowded && (
            <circle key={pop.health.tone} class="ripple" r="16" style={{ animationDelay: `${delayOf(pop)}s` }} />
          )}
          {label && <text {...label}>{pop.name}</text>}
        </a>
      ))}
    </svg>
  );
}

/** The centre and the zoom. PoPs that are far apart get the whole world. */
function viewOf(pops) {
  const [[latitude, height], [longitude, width]] = [0, 1].map((axis) => {
    const all = pops.flatMap(({ location }) => location?.[axis] ?? []);
    const [low, high] = [Math.min(...all), Math.max(...all)];
    return [(low + high) / 2, high - low];
  });
  const zoom = Math.min(ZOOM_MAX, 260 / width, 90 / height);
  return zoom > 1.5 ? { latitude, longitude, zoom } : { latitude: 8, longitude: 12, zoom: 1 };
}

/** The PoPs that need a look most have a name. The others are dots at their locations, with the gravest on top. */
function crowdedMarkers(pops, view) {
  const ordered = gravestFirst(pops);
  const named = ordered.slice(0, NAMED_MAX).filter(({ health }) => ['bad', 'warn'].includes(health.tone));
  const dots = ordered.slice(named.length).flatMap((pop) => (pop.location ? place([pop], view) : []));
  return [...withLabels(place(named, view)), ...dots].reverse();
}

/** Each label takes the first side of its marker on which it covers nothing. */
function withLabels(markers) {
  const taken = markers.map(({ x, y }) => ({ x, y, width: 5, height: 5 }));
  const overlap = (a, b) =>
    2 * Math.abs(a.x - b.x) < a.width + b.width && 2 * Math.abs(a.y - b.y) < a.height + b.height;
  return markers.map((marker) => {
    const width = LETTER * marker.pop.name.length;
    const sides = [
      [1, 0, 'start'],
      [-1, 0, 'end'],
      [0, -1, 'middle'],
      [0, 1, 'middle'],
    ].map(([right, down, anchor]) => ({
      x: marker.x + right * (5 + width / 2),
      y: marker.y + 9 * down,
      width,
      height: LINE,
      label: { x: 5 * right, y: 2 + 9 * down, 'text-anchor': anchor },
    }));
    const isFree = (side) => Math.abs(side.x) + width / 2 < 180 && !taken.some((other) => overlap(side, other));
    const side = sides.find(isFree) ?? sides[0];
    taken.push(side);
    return { ...marker, label: side.label };
  });
}

/** PoPs without a location line up along the bottom. A marker that would hide another moves outward on a spiral. */
function place(pops, { latitude, longitude, zoom }) {
  const markers = [];
  let unplaced = 0;
  for (const pop of pops) {
    const [x0, y0] = pop.location
      ? [zoom * (pop.location[1] - longitude), zoom * (latitude - pop.location[0])]
      : [-110 + 40 * (unplaced++ % 7), 62];
    let [x, y] = [x0, y0];
    for (let turn = 1; markers.some((other) => Math.hypot(other.x - x, other.y - y) < SPACING); turn++) {
      [x, y] = [x0 + (turn / 4) * Math.cos(turn), y0 + (turn / 4) * Math.sin(turn)];
    }
    markers.push({ pop, x, y });
  }
  return markers;
}
