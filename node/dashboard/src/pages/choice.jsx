// Which PoP DNS gives a client, and why.

import { useState } from 'preact/hooks';
import { query, request } from '../api.js';
import { millis } from '../format.js';
import { Card, Prose, Table } from '../parts/basics.jsx';
import { Field, Form } from '../parts/forms.jsx';

const COLUMNS = [
  { title: 'PoP', cell: ({ name }) => <b>{name}</b> },
  { title: 'Clients', cell: ({ prefix }) => prefix ?? '–' },
  { title: 'Round trip', kind: 'number', cell: ({ rtt_ms }) => millis(rtt_ms ?? NaN) },
  { title: 'Samples', kind: 'number', cell: ({ samples }) => samples },
  { title: 'Distance', kind: 'number', cell: ({ distance_km }) => (distance_km === null ? '–' : `${distance_km} km`) },
  { title: 'State', cell: ({ state }) => state },
];

export function Choice() {
  const [choice, setChoice] = useState();
  async function explain({ client }) {
    setChoice();
    setChoice(await request('GET', `v1/dns/why?${query({ client: client.trim() })}`));
  }
  return (
    <Card title="Which PoP does a client get?">
      <Form action="Explain" onSubmit={explain}>
        <Field label="Client or subnet" name="client" required placeholder="198.51.100.7" />
      </Form>
      {choice && (
        <div class="stack result" role="status">
          <p>
            <Prose text={choice.summary} />
          </p>
          <Table columns={COLUMNS} rows={choice.pops} rowKey={({ name }) => name} />
        </div>
      )}
    </Card>
  );
}
