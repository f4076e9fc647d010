// The PoPs on a world map. One unit of the drawing is one degree; build.js provides LAND.

import { rate } from '../format.js';
import { link } from '../route.js';

/** Markers are at least this far apart. */
const SPACING = 9;

/** With `delayOf`, a ring leaves each PoP after that many seconds. */
export function WorldMap({ pops, delayOf }) {
  const busiest = Math.max(1, ...pops.map((pop) => pop.rate ?? 0));
  const markers = place(pops);
  return (
    <svg class="map" viewBox="-168 -80 360 144" role="group" aria-label="Map of the PoPs">
      <path class="land" d={LAND} />
      {pops.some((pop) => !pop.location) && (
        <text class="caption" x="-165" y="62">
          No location:
        </text>
      )}
      {markers.map(({ pop, x, y }) => {
        const isCrowded = markers.some((other) => other.x > x && other.x - x < 25 && Math.abs(other.y - y) < 7);
        return (
          <a
            key={pop.id}
            href={link('traffic', { pop: pop.id })}
            class={pop.health.tone}
            transform={`translate(${x} ${y})`}
          >
            <title>{`${pop.name}: ${pop.health.text}, ${rate(pop.rate)}`}</title>
            <circle class="load" r={3.5 + 6 * Math.sqrt((pop.rate ?? 0) / busiest)} />
            <circle r="2.3" />
            {delayOf && (
              <circle key={pop.health.tone} class="ripple" r="16" style={{ animationDelay: `${delayOf(pop)}s` }} />
            )}
            <text x={isCrowded ? -5 : 5} y="2" text-anchor={isCrowded ? 'end' : 'start'}>
              {pop.name}
            </text>
          </a>
        );
      })}
    </svg>
  );
}

/** PoPs without a location line up along the bottom. A marker that would hide another moves outward on a spiral. */
function place(pops) {
  const markers = [];
  let unplaced = 0;
  for (const pop of pops) {
    const [latitude, longitude] = pop.location ?? [-60, -100 + 40 * (unplaced++ % 7)];
    let [x, y] = [longitude, -latitude];
    for (let turn = 1; markers.some((other) => Math.hypot(other.x - x, other.y - y) < SPACING); turn++) {
      [x, y] = [longitude + (turn / 4) * Math.cos(turn), -latitude + (turn / 4) * Math.sin(turn)];
    }
    markers.push({ pop, x, y });
  }
  return markers;
}
