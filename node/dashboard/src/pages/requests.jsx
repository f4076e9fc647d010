// Searches the requests that the nodes keep.

import { useState } from 'preact/hooks';
import { query, useAnswer } from '../api.js';
import { count, millis } from '../format.js';
import { Card, Failure, Missing, Table } from '../parts/basics.jsx';
import { Field, Filter, Form, SiteFilter, Views } from '../parts/forms.jsx';
import { linkNearby, navigate } from '../route.js';
import { RequestTable } from './request.jsx';

const LIMIT = 200;
const VIEWS = [
  { title: 'Newest' },
  { title: 'Slowest URLs', view: 'slowest', note: 'by the time until the response began' },
  { title: 'Failing URLs', view: 'failing', note: 'by 5xx, and then by 4xx' },
];

export function Requests({ route, mesh }) {
  const { search, service, within } = route;
  const { view, note } = VIEWS.find(({ view }) => view === route.view) ?? VIEWS[0];
  const [turn, setTurn] = useState(0);
  const path = `v1/requests${view ? `/${view}` : ''}?${query({ search, service, last: within, limit: LIMIT })}`;
  const { data, error } = useAnswer(path, undefined, turn);
  const submit = (fields) => (fields.search === (search ?? '') ? setTurn(turn + 1) : navigate(fields));
  const actions = (
    <>
      <SiteFilter value={service} services={mesh.services} />
      <Filter label="Time" name="within" value={within} choices={['5m', '1h', '24h']} />
      <Views views={VIEWS} current={view} />
      <a href={linkNearby('logs')}>Follow live</a>
    </>
  );
  const empty = 'No kept request matches.';
  return (
    <Card title="Recent requests" note={data?.requests ? `${count(data.matched)} found` : note} actions={actions}>
      <div class="inline">
        <Form action="Search" onSubmit={submit}>
          <Field
            key={search}
            label="Search"
            name="search"
            defaultValue={search}
            placeholder="Request id, address, URL, /path/* or 5xx"
          />
        </Form>
      </div>
      <div class="stack result">
        <Failure error={error} />
        <Missing nodes={data?.missing ?? []} />
        {!error && view && <Table columns={urlColumns(within)} rows={data?.urls} empty={empty} />}
        {!error && !view && <RequestTable mesh={mesh} rows={data?.requests} pageSize={20} empty={empty} />}
      </div>
    </Card>
  );
}

function urlColumns(within) {
  const counted = (title, field, status) => ({
    title,
    kind: 'number',
    cell: (row) => (row[field] ? <a href={requestsOf(row, status)}>{count(row[field])}</a> : '0'),
  });
  const requestsOf = ({ url, service }, status = '') =>
    linkNearby('requests', { search: `${status} ${url}`.trim(), service, within });
  return [
    { title: 'URL', kind: 'url', cell: (row) => <a href={requestsOf(row)}>{row.url}</a> },
    counted('Requests', 'requests'),
    counted('5xx', 'server_errors', '5xx'),
    counted('4xx', 'client_errors', '4xx'),
    { title: 'Mean', kind: 'number', cell: ({ mean_ms }) => millis(mean_ms) },
    { title: 'Longest', kind: 'number', cell: ({ max_ms }) => millis(max_ms) },
  ];
}
