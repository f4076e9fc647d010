// Connectors, through which the nodes reach a server that has no public address.

/** @import { Column, Poll, Site } from '../types.js' */
import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { some } from '../format.js';
import { Badge, Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Copy } from '../parts/copy.jsx';
import { Dialog, DialogButton, Field, STAY_OPEN } from '../parts/forms.jsx';
import { ChangeButton } from './change.jsx';
import { listOf } from './values.js';

/**
 * @typedef {object} Connector
 * @property {string} name
 * @property {string[]} services
 * @property {keyof typeof STATES} state
 * @property {string | null} cause
 * @property {{ address: string, to: string, nodes: string[] }[]} instances
 *
 * @typedef {{ name: string, command: string }} Created
 */

const HELP = 'reference/connectors.html';
const STATES = {
  connected: { tone: 'good', text: 'connected' },
  waiting: { tone: 'info', text: 'not started yet' },
  away: { tone: 'bad', text: 'away' },
};

/**
 * The origin that stands for a connector.
 * @param {string} name
 * @param {string} to The server, as the connector reaches it.
 */
export function connectorUrl(name, to) {
  const protocol = to.match(/^(https|h2c):/)?.[1];
  return `connector${protocol ? `+${protocol}` : ''}://${name}`;
}

/** @param {string} url */
export const connectorIn = (url) => url.match(/^connector(?:\+\w+)?:\/\/([^/]+)/)?.[1];

/** @param {string} site */
export const connectorNameFor = (site) =>
  site
    .toLowerCase()
    .replace(/[^a-z\d]+/g, '-')
    .replace(/^(?![a-z])/, 'site-');

/**
 * @param {{ name: string, site: string, to: string }} connector
 * @returns {Promise<Created>}
 */
export async function createConnector({ name, site, to }) {
  const { token } = await request('POST', 'v1/connectors', { name, services: [site] });
  const url = /:\/\/|^unix:/.test(to) ? to : `http://${to}`;
  const argument = /^[\w:/.-]+$/.test(url) ? url : `'${url.replaceAll("'", "'\\''")}'`;
  return { name, command: `starling connect ${token} --to ${argument}` };
}

/** @returns {Poll<{ connectors: Connector[] }>} */
export const useConnectors = () => usePoll('v1/connectors', 3000);

/** @param {{ connector: Connector }} properties */
export const ConnectorState = ({ connector: { state, cause } }) => (
  <>
    <Badge {...STATES[state]} />
    <small>
      <Prose text={cause} />
    </small>
  </>
);

/** @param {Created} created */
export function StartConnector({ name, command }) {
  const connector = useConnectors().data?.connectors.find((connector) => connector.name === name);
  return (
    <>
      <p>
        <a href="manual/start/install.html" target="_blank">
          Install Starling
        </a>{' '}
        beside your server, and run this there. <b>It is not shown again.</b>
      </p>
      <pre class="diff whole">{command}</pre>
      <div class="bar">
        <div class="rest" role="status">
          {connector && <ConnectorState connector={connector} />}
        </div>
        <Copy text={command} subject="the command" />
      </div>
    </>
  );
}

/** @param {{ site: Site, poll: ReturnType<typeof useConnectors> }} properties */
export function Connectors({ site, poll: { data, error } }) {
  /** @param {Connector} connector */
  function actions({ name, services, instances }) {
    const isUsed = site.origins.some((url) => connectorIn(url) === name);
    /** @param {import('../types.js').Values} config */
    const use = (config) => ({ ...config, origins: [...listOf(config.origins), connectorUrl(name, instances[0].to)] });
    return (
      <>
        {!isUsed && instances.length > 0 && (
          <ChangeButton
            needs="edit"
            label="Use as origin"
            subject={name}
            title={`Fetch through ${name}?`}
            site={site.name}
            edit={use}
          />
        )}
        <DialogButton needs="edit" label="Revoke" subject={name} dialog={Revoke} name={name} services={services} />
      </>
    );
  }
  /** @type {Column<Connector>[]} */
  const columns = [
    { title: 'Connector', cell: ({ name }) => <b>{name}</b> },
    { title: 'State', kind: 'long', cell: (connector) => <ConnectorState connector={connector} /> },
    {
      title: 'Runs at',
      kind: 'long',
      cell: ({ instances }) =>
        instances.map(({ address, to, nodes }) => (
          <div>
            {address}, for {to} <small>connected to {some(nodes)}</small>
          </div>
        )),
    },
    { title: 'Actions', kind: 'actions', cell: actions },
  ];
  const rows = data?.connectors.filter(({ services }) => services.includes(site.name)) ?? [];
  return (
    <Card
      title="Connectors"
      note="They reach a server without a public address."
      help={HELP}
      actions={<DialogButton needs="edit" label="Add connector" dialog={Create} site={site.name} />}
    >
      <Failure error={error} />
      {rows.length > 0 && <Table isWide columns={columns} rows={rows} rowKey={({ name }) => name} />}
    </Card>
  );
}

/** @param {{ site: string, onClose: () => void }} properties */
function Create({ site, onClose }) {
  const [created, setCreated] = useState(/** @type {Created | undefined} */ (undefined));
  /** @param {Record<string, string>} fields */
  async function create({ name, to }) {
    setCreated(await createConnector({ name: name.trim(), site, to: to.trim() }));
    return STAY_OPEN;
  }
  return (
    <Dialog title="Add a connector" help={HELP} action={!created && 'Create'} onSubmit={create} onClose={onClose}>
      {created ? (
        <StartConnector {...created} />
      ) : (
        <>
          <Field
            label="Name"
            name="name"
            required
            defaultValue={connectorNameFor(site)}
            hint="It begins with a letter, and has small letters, digits and hyphens."
          />
          <Field
            label="Server"
            name="to"
            required
            placeholder="http://localhost:3000"
            hint="Its address, as seen from the machine of the connector."
          />
        </>
      )}
    </Dialog>
  );
}

/** @param {{ name: string, services: string[], onClose: () => void }} properties */
function Revoke({ name, services, onClose }) {
  const revoke = () => request('DELETE', `v1/connectors/${encodeURIComponent(name)}`);
  return (
    <Dialog title={`Revoke ${name}?`} action="Revoke on all nodes" isDangerous onSubmit={revoke} onClose={onClose}>
      <p>
        Its token stops working for good, and <b>{some(services)}</b> can no longer fetch through it.
      </p>
    </Dialog>
  );
}
