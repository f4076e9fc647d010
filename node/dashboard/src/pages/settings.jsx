// The settings of the mesh, their versions, and its DNS zones.

import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { moment } from '../format.js';
import { Author, Card, Failure, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';

const TONES = { overridden: 'toned warn', failed: 'toned bad' };
const HEADERS = { pops: '[[anycast.pops]]', logs: '[[logs]]', purge_forward: '[[purge_forward]]' };

const pathOf = (name) => `v1/settings/${name}`;

export function Settings() {
  const { data, error } = usePoll('v1/settings', 5000);
  const zones = usePoll('v1/dns/zones', 5000).data?.zones;
  const departures = ({ name }) =>
    data.departures
      .filter(({ section }) => section === name)
      .map(({ node, state, text, detail }) => <small class={TONES[state]}>{`${node}: ${detail ?? text}`}</small>);
  const actions = (section) => (
    <>
      {section.etag && <DialogButton label="Edit" subject={section.name} dialog={Edit} {...section} />}
      <DialogButton label="Versions" subject={`of ${section.name}`} dialog={Versions} {...section} />
    </>
  );
  const columns = [
    { title: 'Section', cell: ({ name }) => <b>{name}</b> },
    { title: 'Version', cell: ({ version }) => version ?? 'not set' },
    { title: 'Changed', cell: ({ time }) => (time ? moment(time) : '–') },
    { title: 'Nodes that differ', kind: 'long', cell: departures },
    { title: 'Actions', kind: 'actions', cell: actions },
  ];
  const zoneColumns = [
    { title: 'Zone', cell: ({ name }) => <b>{name}</b> },
    {
      title: 'Records for your DNS provider',
      kind: 'long',
      cell: ({ delegation, aliases }) => [...delegation, ...aliases].map((line) => <div>{line}</div>),
    },
  ];
  const silent = data?.missing.map(({ node, reason }) => `${node} gave no answer: ${reason}`) ?? [];
  return (
    <>
      <Failure error={error} />
      {silent.map((text) => (
        <p class="notice warn">{text}</p>
      ))}
      <Card title="Settings of the mesh">
        <Table columns={columns} rows={data?.sections} rowKey={({ name }) => name} />
      </Card>
      <Card title="DNS zones" actions={<DialogButton needs="admin" label="Add zone" kind="primary" dialog={AddZone} />}>
        <Table columns={zoneColumns} rows={zones} rowKey={({ name }) => name} empty="The mesh serves no zone." />
      </Card>
    </>
  );
}

function Edit({ name, definition, etag: opened, onClose }) {
  // The version that somebody else has saved meanwhile. Once it is shown, the next save may replace it.
  const [newer, setNewer] = useState();
  async function save({ text }) {
    const options = { type: 'application/toml', etag: newer ? newer.etag : opened };
    const [method, body] = text.trim() ? ['PUT', text] : ['DELETE'];
    try {
      await request(method, pathOf(name), body, options);
    } catch (error) {
      if (error.status !== 412) throw error;
      setNewer(await request('GET', pathOf(name)));
      throw new Error(`Nothing was saved, because somebody else has changed ${name} meanwhile.`);
    }
  }
  return (
    <Dialog title={`Edit ${name}`} action="Save on all nodes" onSubmit={save} onClose={onClose}>
      <Field
        label="Definition"
        as="textarea"
        name="text"
        rows="14"
        defaultValue={definition ?? `${HEADERS[name] ?? `[${name}]`}\n`}
        hint="This is TOML, as in a node's file. An empty text deletes the section."
      />
      {newer && <Field label="Conflicting version" as="textarea" rows="8" readOnly value={newer.definition ?? ''} />}
    </Dialog>
  );
}

function Versions({ name, etag, onClose }) {
  const versions = usePoll(`${pathOf(name)}/history`, 60_000).data?.versions ?? [];
  const [number, setNumber] = useState();
  const chosen = versions.find(({ version }) => version === number) ?? versions[0];
  return (
    <Dialog
      title={`Versions of ${name}`}
      action={chosen?.definition && !chosen.current && 'Roll back on all nodes'}
      onSubmit={() => request('POST', `${pathOf(name)}/rollback`, { version: chosen.version }, { etag })}
      onClose={onClose}
    >
      <Field label="Version" as="select" onChange={(event) => setNumber(Number(event.target.value))}>
        {versions.map(({ version, action, time }) => (
          <option value={version}>{`${version}: ${action}, ${moment(time)}`}</option>
        ))}
      </Field>
      <p>{chosen ? <Author {...chosen.author} /> : 'There is no version.'}</p>
      {chosen?.definition && <Field label="Definition" as="textarea" rows="10" readOnly value={chosen.definition} />}
    </Dialog>
  );
}

function AddZone({ onClose }) {
  const add = ({ zone, geoip }) =>
    request('PUT', `v1/dns/zones/${encodeURIComponent(zone.trim())}`, { geoip: geoip.trim() || null });
  return (
    <Dialog title="Add a DNS zone" action="Serve on all nodes" onSubmit={add} onClose={onClose}>
      <Field label="Zone" name="zone" required placeholder="cdn.example.org" />
      <Field label="GeoIP file" name="geoip" hint="The URL of an MMDB file, unless the mesh has one already." />
    </Dialog>
  );
}
