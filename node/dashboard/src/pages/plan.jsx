// The calculators of `starling plan`. The node names each input, figure and curve, so this page knows none of them.

import { useEffect, useId, useState } from 'preact/hooks';
import { query, request } from '../api.js';
import { bitrate, bytes, millis } from '../format.js';
import { Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Curve } from '../parts/curve.jsx';
import { Field } from '../parts/forms.jsx';
import { link } from '../route.js';

const PLANS = {
  latency: 'Latency',
  'hit-ratio': 'Hit ratio',
  pops: 'PoPs',
  'push-or-pull': 'Push or pull',
  capacity: 'Capacity',
  'multi-cdn': 'Several CDNs',
};
const PLACES = { service: 'Add to the site', node: "Set in the node's file", origin: 'Have the origin send' };
const STEPS = 200;

const plain = new Intl.NumberFormat('en', { maximumSignificantDigits: 4 }).format;
const short = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 4 }).format;
const FORMATS = {
  count: (value) => (value < 1e5 ? plain(value) : short(value)),
  percent: (value) => `${Number(value.toFixed(value > 99.9 ? 4 : 2))} %`,
  millis,
  seconds(value) {
    const [unit, length] = Object.entries({ d: 86_400, h: 3600, min: 60 }).find(([, s]) => value >= 3 * s) ?? ['s', 1];
    return `${plain(value / length)} ${unit}`;
  },
  bytes,
  gigabytes: (value) => `${short(value)} GB`,
  bits_per_second: bitrate,
  kilometres: (value) => `${plain(value)} km`,
};
const TERMS = {
  rtt: 'round trip',
  pop: 'PoP',
  pops: 'PoPs',
  cdn: 'CDN',
  cdns: 'CDNs',
  dns: 'DNS',
  tls: 'TLS',
  ttl: 'TTL',
  cpu: 'CPU',
  gbits: 'Gbit/s',
};
/** Formulas use the names of inputs and figures, so they get the same words. */
const inWords = (text) => text.replace(/\b[a-z\d]+(_[a-z\d]+)+\b/g, spelt);
const spelt = (name) =>
  name
    .split('_')
    .map((word) => TERMS[word] ?? word)
    .join(' ');
const labelOf = (name) => spelt(name).replace(/^./, (first) => first.toUpperCase());
const show = (unit, value) => (typeof value === 'number' ? (FORMATS[unit] ?? plain)(value) : (value ?? '–'));

export function Plan({ route, mesh }) {
  const name = Object.hasOwn(PLANS, route.plan) ? route.plan : 'latency';
  return (
    <>
      <div class="segments" role="group" aria-label="Plan">
        {Object.entries(PLANS).map(([plan, title]) => (
          <button aria-pressed={plan === name} onClick={() => (location.hash = link('plan', { plan }))}>
            {title}
          </button>
        ))}
      </div>
      <Calculator key={name} name={name} services={mesh.services ?? []} />
    </>
  );
}

function Calculator({ name, services }) {
  const [stated, setStated] = useState({});
  const [{ plan, error, file }, setState] = useState({});
  const set = (key, value) => setStated((before) => ({ ...before, [key]: value }));
  useEffect(() => {
    let isLatest = true;
    const keep = (change) => isLatest && setState(change);
    const ask = () =>
      request('GET', `v1/plan/${name}?${query(stated)}`).then(
        (plan) => keep({ plan }),
        (error) => keep((before) => ({ ...before, error })),
      );
    // A slider that is being dragged asks only when it rests.
    const timer = setTimeout(ask, 80);
    return () => ((isLatest = false), clearTimeout(timer));
  }, [stated]);
  async function open({ currentTarget: { files } }) {
    const saved = await files[0]?.text().then(JSON.parse).catch(String);
    const isPlan = ['figures', 'changes', 'tables', 'curves', 'notes'].every((list) => Array.isArray(saved?.[list]));
    const error = new Error('This file is not the output of starling plan --json.');
    setState((before) => (isPlan ? { ...before, file: saved, error: null } : { ...before, error }));
  }
  const reset = (
    <button class="plain" onClick={() => setStated({})}>
      Reset
    </button>
  );
  return (
    <div class="plan">
      <Card title="Inputs" actions={reset}>
        <Field
          label="Measured traffic"
          as="select"
          value={stated.last ?? ''}
          onChange={(e) => set('last', e.target.value)}
        >
          <option value="">None: use the defaults</option>
          {['15m', '1h', '24h', '7d', '30d'].map((last) => (
            <option value={last}>The last {last}</option>
          ))}
        </Field>
        {stated.last && (
          <Field label="Site" as="select" value={stated.service ?? ''} onChange={(e) => set('service', e.target.value)}>
            <option value="">All sites</option>
            {services.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </Field>
        )}
        {plan?.inputs.map((input) => (
          <Input key={input.name} {...input} text={stated[input.name]} onChange={(text) => set(input.name, text)} />
        ))}
        <Field
          label="Show a saved plan"
          type="file"
          accept=".json"
          hint="From starling plan --log FILE --json"
          onChange={open}
        />
      </Card>
      <div class="stack">
        <Failure error={error} />
        {(file ?? plan) && <Results {...(file ?? plan)} />}
      </div>
    </div>
  );
}

function Input({ name, help, unit, value, source, range: [from, to], text, onChange }) {
  const id = useId();
  if (unit === 'text') {
    return (
      <Field
        label={labelOf(name)}
        hint={help}
        value={text ?? value}
        onInput={(event) => onChange(event.target.value)}
      />
    );
  }
  const current = text ? Number(text) : value;
  // A wide range grows by a factor from step to step. One that includes 0 grows by the cube.
  const [isWide, power] = [from > 0 && to / from >= 100, from === 0 && to >= 1e6 ? 3 : 1];
  const shareOf = (x) =>
    isWide ? Math.log(x / from) / Math.log(to / from) : ((x - from) / (to - from)) ** (1 / power);
  const valueOf = (share) => (isWide ? from * (to / from) ** share : from + (to - from) * share ** power);
  const isWhole = unit === 'count' && from === 1;
  const round = (x) => (isWhole && x < 100 ? Math.round(x) : Number(x.toPrecision(from >= 99 && !isWide ? 5 : 3)));
  return (
    <div class="field slider">
      <label for={id}>{labelOf(name)}</label>
      <b>{show(unit, current)}</b>
      <input
        id={id}
        type="range"
        max={STEPS}
        step={isWhole && !isWide ? STEPS / (to - from) : 1}
        value={STEPS * shareOf(current)}
        aria-valuetext={show(unit, current)}
        onInput={(event) => onChange(String(round(valueOf(event.target.value / STEPS))))}
      />
      <small>
        {inWords(help)}
        {source === 'analytics' && ' (measured)'}
      </small>
    </div>
  );
}

const FIGURES = [
  { title: 'Figure', cell: ({ name }) => labelOf(name) },
  { title: 'Value', cell: ({ unit, value }) => <b>{show(unit, value)}</b> },
  { title: 'Formula', kind: 'long', cell: ({ formula }) => <Prose text={inWords(formula)} /> },
];

const columnOf = ([title, unit], at) => ({
  title,
  kind: unit === 'text' ? (at > 0 ? 'long' : undefined) : 'number',
  cell: (row) => <Prose text={show(unit, row[at])} />,
});

const Results = ({ figures, changes, tables, curves, notes }) => (
  <>
    {notes.map((note) => (
      <p class="notice info">
        <Prose text={note} />
      </p>
    ))}
    <Card title="Figures">
      <Table columns={FIGURES} rows={figures} />
    </Card>
    {changes.map(({ cause, service, gain_points, finding, check, place, paste }) => (
      <Card title={`+${gain_points.toFixed(1)} points: ${cause}`} note={service}>
        <p>
          <Prose text={`${finding} Confirm first: ${check} ${PLACES[place]}:`} />
        </p>
        <pre class="diff">{paste}</pre>
      </Card>
    ))}
    {curves.map((curve) => (
      <Curve key={curve.title} {...curve} show={show} />
    ))}
    {tables.map(({ title, formula, columns, rows }) => (
      <Card title={title} note={formula && inWords(formula)}>
        <Table columns={columns.map(columnOf)} rows={rows} empty="There is none." />
      </Card>
    ))}
  </>
);
