// What a person has and has issued, for administrators and for that person.

/** @import { Children } from '../types.js' */
/** @import { Rights } from './rights.jsx' */
import { some } from '../format.js';
import { Badge, Table } from '../parts/basics.jsx';
import { Copy } from '../parts/copy.jsx';
import { Dialog, DialogButton } from '../parts/forms.jsx';
import { dashboardUrl, isElsewhere } from './ceremonies.js';
import { time } from './rights.jsx';

/**
 * @typedef {{ id: string, label: string, host: string, used_at?: string }} Passkey
 * @typedef {{ session: number, state: keyof typeof TONES, expires_at: string }} Session
 * @typedef {{ kind: keyof typeof KINDS, name: string, issued_by: string, issued_with?: string, machines: string[] }} Issued
 * @typedef {Rights & { name: string, uses_sso: boolean, passkeys: Passkey[], sessions: Session[], issued: Issued[] }} Person
 * @typedef {{ code: string, url?: string, expires_at: string }} Link
 */

const TONES = { invited: 'info', active: 'good', expired: 'idle' };
const KINDS = {
  token: 'the token',
  invitation: 'the invitation of',
  invite: 'the invite for machines',
  machines: 'the machines',
  person: 'the access of',
  connector: 'the connector',
  sso: 'the single sign-on',
};

/** @param {Issued} item */
export const inWords = ({ kind, name, machines }) =>
  `${KINDS[kind]} ${machines.length ? some(machines) : name.split('~')[0]}`;

/**
 * A button that asks before it acts.
 * @param {{ label: string, subject: string, isDangerous?: boolean, act: () => Promise<unknown>, children: Children }} properties
 */
export const Confirmed = ({ label, subject, isDangerous = true, act, children }) => (
  <DialogButton
    {...{ label, subject, isDangerous }}
    dialog={Dialog}
    title={`${label} ${subject}?`}
    action={`${label} on all nodes`}
    onSubmit={act}
  >
    {children}
  </DialogButton>
);

/** @param {Link} link */
export function LinkNotice({ code, url, expires_at }) {
  const text = isElsewhere(url) ? url : `${dashboardUrl()}#/join?code=${code}`;
  return (
    <div class="notice good" role="status">
      <b>Copy this link now.</b> It works once, until {time(expires_at)}. <Copy text={text} subject="the link" />
      <code class="secret">{text}</code>
      {!url && <p>The dashboard is not published, so the link works only where this address does.</p>}
    </div>
  );
}

/** @param {{ passkeys: Passkey[], onDelete: (id: string) => Promise<unknown> }} properties */
export const Passkeys = ({ passkeys, onDelete }) => (
  <Table
    rows={passkeys}
    rowKey={({ id }) => id}
    empty="There is no passkey yet."
    isWide
    columns={[
      { title: 'Passkey', cell: ({ label }) => <b>{label}</b> },
      { title: 'Works at', cell: ({ host }) => host },
      { title: 'Last used', cell: ({ used_at }) => (used_at ? time(used_at) : 'never') },
      {
        title: 'Actions',
        kind: 'actions',
        cell: ({ id, label }) => (
          <Confirmed label="Delete" subject={label} act={() => onDelete(id)}>
            <p>It signs nobody in any more. If the device is lost, end its sessions too.</p>
          </Confirmed>
        ),
      },
    ]}
  />
);

/** @param {{ sessions: Session[], current?: number, onEnd: (session: number) => Promise<unknown> }} properties */
export const Sessions = ({ sessions, current, onEnd }) => (
  <Table
    rows={sessions}
    rowKey={({ session }) => session}
    empty="There is no session."
    isWide
    columns={[
      {
        title: 'Session',
        cell: ({ session }) => (
          <b>
            Session {session}
            {session === current && ', this browser'}
          </b>
        ),
      },
      { title: 'State', cell: ({ state }) => <Badge tone={TONES[state]} text={state} /> },
      { title: 'Ends', cell: ({ expires_at }) => time(expires_at) },
      {
        title: 'Actions',
        kind: 'actions',
        cell: ({ session }) =>
          session !== current && (
            <Confirmed label="End" subject={`session ${session}`} act={() => onEnd(session)}>
              <p>Its device is signed out, or its link stops working.</p>
            </Confirmed>
          ),
      },
    ]}
  />
);

/** @param {{ items: Issued[], onKeep: (item: Issued) => Promise<unknown> }} properties */
export const IssuedItems = ({ items, onKeep }) => (
  <Table
    rows={items}
    rowKey={({ kind, name, issued_by }) => `${kind} ${name} ${issued_by}`}
    empty="There is nothing."
    isWide
    columns={[
      { title: 'What', cell: (item) => <b>{inWords(item)}</b> },
      { title: 'Issued by', cell: issuerOf },
      {
        title: 'Actions',
        kind: 'actions',
        cell: (item) => (
          <Confirmed label="Keep" subject={inWords(item)} isDangerous={false} act={() => onKeep(item)}>
            <p>It then counts as yours, and works without {item.issued_by}, who may still know its secret.</p>
          </Confirmed>
        ),
      },
    ]}
  />
);

/** @param {{ issued_by?: string, issued_with?: string }} item */
export const issuerOf = ({ issued_by, issued_with }) =>
  [issued_by, issued_with && `the token ${issued_with}`].filter(Boolean).join(', with ') || 'no person';
