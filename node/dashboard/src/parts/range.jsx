// The time range of a page, and the analytics for it.

import { usePoll } from '../api.js';
import { moment } from '../format.js';
import { DEFAULT_RANGE, navigate, selection } from '../route.js';

/** Each range, and the seconds between two polls of it. */
const RANGES = { '5m': 3, '15m': 3, '1h': 10, '24h': 30, '7d': 60, '30d': 60, '1y': 60 };

export function useAnalytics(route, path = 'v1/analytics?') {
  const seconds = (!route.from && RANGES[route.last ?? DEFAULT_RANGE]) || 60;
  return usePoll(path + selection(route), 1000 * seconds);
}

export const zoom = (from, to) => navigate({ from: Math.floor(from), to: Math.ceil(to) });
export const resetZoom = () => navigate({ from: null, to: null });

export const RangePicker = ({ route: { last = DEFAULT_RANGE, from, to } }) => (
  <>
    {from && (
      <button onClick={resetZoom}>
        {moment(1000 * from)} – {to ? moment(1000 * to) : 'now'} · Reset zoom
      </button>
    )}
    <div class="segments" role="group" aria-label="Time range">
      {Object.keys(RANGES).map((range) => (
        <button aria-pressed={!from && range === last} onClick={() => navigate({ last: range, from: null, to: null })}>
          {range}
        </button>
      ))}
    </div>
  </>
);
