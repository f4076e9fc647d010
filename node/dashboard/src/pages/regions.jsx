// The regions, and the choice of the one that orders changes.

import { request, usePoll } from '../api.js';
import * as basics from '../parts/basics.jsx';
import * as forms from '../parts/forms.jsx';

/**
 * @typedef {import('./redirects.jsx').Untyped} Untyped
 * @typedef {{ region: string, state: keyof typeof TONES, alive: number, nodes: number }} Region
 */
const { Badge, Card, Table } = /** @type {Untyped} */ (basics);
const { Dialog, DialogButton, Field } = /** @type {Untyped} */ (forms);

const ORDER = 'v1/ordering-region';
const TONES = { available: 'good', unavailable: 'bad', retired: 'idle' };

export function Regions() {
  const { regions, order } = /** @type {Untyped} */ (usePoll('v1/regions', 3000)).data ?? {};
  if (!order) return null;
  /** @param {Region} region */
  const stateOf = ({ region, state }) =>
    state === 'available' && order.slow.includes(region)
      ? { tone: 'warn', text: 'slow' }
      : { tone: TONES[state], text: state };
  /** @param {Region} region */
  const roleOf = ({ region }) =>
    [region === order.region && 'orders changes', region === order.chosen && 'chosen'].filter(Boolean).join(', ') ||
    '–';
  /** @type {{ title: string, kind?: string, cell: (region: Region) => unknown }[]} */
  const columns = [
    { title: 'Region', cell: ({ region }) => <b>{region}</b> },
    { title: 'State', cell: (region) => <Badge {...stateOf(region)} /> },
    { title: 'Role', cell: roleOf },
    { title: 'Live nodes', kind: 'number', cell: ({ alive, nodes }) => `${alive} of ${nodes}` },
  ];
  const choose = (
    <DialogButton
      needs="admin"
      label="Choose ordering region"
      dialog={ChooseOrder}
      regions={regions}
      chosen={order.chosen}
    />
  );
  return (
    <Card title="Regions" actions={choose}>
      <Table columns={columns} rows={regions} />
    </Card>
  );
}

/** @param {{ region: string }} form */
const setOrder = ({ region }) => (region ? request('PUT', ORDER, { region }) : request('DELETE', ORDER));

/** @param {{ regions: Region[], chosen: string | null, onClose: () => void }} properties */
const ChooseOrder = ({ regions, chosen, onClose }) => (
  <Dialog title="Which region orders changes?" action="Choose" onSubmit={setOrder} onClose={onClose}>
    <p>Each change takes a round trip to this region. Another takes over while it is slow or away.</p>
    <Field label="Region" name="region" as="select" hint={chosen && `The choice is now ${chosen}.`}>
      <option value="">The first by name</option>
      {regions
        .filter(({ state }) => state !== 'retired')
        .map(({ region }) => (
          <option value={region}>{region}</option>
        ))}
    </Field>
  </Dialog>
);
