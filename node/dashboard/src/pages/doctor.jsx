// The findings of `starling doctor`. A run requests every host, so the page does not poll.

import { useState } from 'preact/hooks';
import { query, useAnswer } from '../api.js';
import { count, plural } from '../format.js';
import { REPORTS_MAX } from '../mesh.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { SiteFilter } from '../parts/forms.jsx';
import { Problem } from './problems.jsx';

const NODE_COLUMNS = [
  { title: 'Node', cell: ({ node }) => <b>{node}</b> },
  { title: 'PoP', cell: ({ region, pop }) => `${region}/${pop}` },
  {
    title: 'Examined',
    cell: ({ examined }) => <Badge tone={examined ? 'good' : 'warn'} text={examined ? 'yes' : 'no'} />,
  },
  { title: 'Build', cell: ({ version }) => version ?? '–' },
];

/** Each node of a large mesh can have findings of its own. */
const FINDINGS_PER_PAGE = 50;

export function Doctor({ route: { service }, mesh: { services = [] } }) {
  const [pages, setPages] = useState(1);
  const [turn, setTurn] = useState(0);
  const { data, error } = useAnswer(`v1/doctor?${query({ service })}`, undefined, turn);
  const isBusy = !data && !error;
  const shown = data?.nodes.length > REPORTS_MAX ? pages * FINDINGS_PER_PAGE : Infinity;
  const counted = (kind) => plural(data.findings.filter(({ severity }) => severity === kind).length, kind);
  const actions = (
    <>
      <SiteFilter value={service} services={services} />
      <button disabled={isBusy} onClick={() => setTurn(turn + 1)}>
        Check again
      </button>
    </>
  );
  return (
    <>
      <Card title="Findings" note={data && `${counted('failure')}, ${counted('warning')}`} actions={actions}>
        <div class="problems" role="status">
          <Failure error={error} />
          {isBusy && <p class="empty">Checking ports, clocks, DNS, certificates and origins, for up to 25 seconds…</p>}
          {data?.findings.length === 0 && <p class="notice dot good">All checks have passed.</p>}
          {data?.findings.slice(0, shown).map(({ severity, problem, ...finding }) => (
            <Problem tone={severity === 'failure' ? 'bad' : 'warn'} title={problem} {...finding} />
          ))}
          {data?.findings.length > shown && (
            <button class="plain more" onClick={() => setPages(pages + 1)}>
              Show more ({count(data.findings.length - shown)} left)
            </button>
          )}
        </div>
      </Card>
      {data && (
        <Card title="Nodes">
          <Table columns={NODE_COLUMNS} rows={data.nodes} />
        </Card>
      )}
    </>
  );
}
