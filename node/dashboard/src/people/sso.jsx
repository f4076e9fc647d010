// The provider of single sign-on, and the roles of its groups.

/** @import { Rights } from './rights.jsx' */
import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { Card, Failure, Table } from '../parts/basics.jsx';
import { Copy } from '../parts/copy.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { dashboardUrl, isElsewhere } from './ceremonies.js';
import { ROLES, RightsFields, sitesOf } from './rights.jsx';
import { Confirmed } from './tables.jsx';

/**
 * @typedef {Rights & { group: string }} Group
 * @typedef {{ issuer: string, client_id: string, has_secret: boolean, groups_claim: string, groups: Group[] }} Provider
 */

const HELP = 'reference/sso.html';
/** @type {Group} */
const NEW_GROUP = { group: '', role: 'view' };

/** @param {{ sites: string[] }} properties */
export function SingleSignOn({ sites }) {
  const { data, error } = usePoll('v1/sso', 30_000);
  /** @type {Provider | undefined} */
  const provider = data?.provider;
  const actions = data && (
    <>
      <DialogButton
        label={provider ? 'Edit' : 'Set up'}
        subject="single sign-on"
        dialog={Edit}
        redirectUri={isElsewhere(data.redirect_uri) ? data.redirect_uri : dashboardUrl()}
        {...{ provider, sites }}
      />
      {provider && (
        <Confirmed label="Turn off" subject="single sign-on" act={() => request('DELETE', 'v1/sso')}>
          <p>Its people stay in the team. Once their sessions end, they need a passkey or a new link.</p>
        </Confirmed>
      )}
    </>
  );
  return (
    <Card title="Single sign-on" note={provider?.issuer} help={HELP} actions={actions}>
      <Failure error={error} />
      <Table
        rows={data ? (provider?.groups ?? []) : undefined}
        empty="Let colleagues sign in with their company account, by OpenID Connect."
        columns={[
          { title: 'Group', cell: ({ group }) => <b>{group}</b> },
          { title: 'Role', cell: ({ role }) => ROLES[role].title },
          { title: 'Sites', cell: sitesOf },
        ]}
      />
    </Card>
  );
}

/** @param {{ provider?: Provider, sites: string[], redirectUri: string, onClose: () => void }} properties */
function Edit({ provider, sites, redirectUri, onClose }) {
  const [groups, setGroups] = useState(provider?.groups ?? [NEW_GROUP]);
  /** @param {Record<string, string>} fields */
  const save = ({ issuer, id, secret, claim }) =>
    request('PUT', 'v1/sso', {
      issuer: issuer.trim(),
      client_id: id.trim(),
      client_secret: secret.trim() || undefined,
      groups_claim: claim.trim(),
      groups: groups.map((row) => ({ ...row, group: row.group.trim() })),
    });
  return (
    <Dialog title="Single sign-on" help={HELP} isWide action="Save on all nodes" onSubmit={save} onClose={onClose}>
      <p>
        At your provider, register a web application with the redirect URI <code>{redirectUri}</code>{' '}
        <Copy text={redirectUri} />
      </p>
      <Field
        label="Issuer URL"
        name="issuer"
        type="url"
        required
        defaultValue={provider?.issuer}
        placeholder="https://id.example.org"
      />
      <Field label="Client ID" name="id" required defaultValue={provider?.client_id} />
      <Field
        label="Client secret"
        name="secret"
        type="password"
        autocomplete="new-password"
        hint={provider?.has_secret ? 'Leave it empty to keep the secret, if the issuer and the ID stay.' : undefined}
      />
      <Field
        label="Claim with the groups"
        name="claim"
        required
        defaultValue={provider?.groups_claim ?? 'groups'}
        hint="A person gets the highest role of their groups, and no access without one."
      />
      {groups.map((row, at) => (
        <fieldset>
          <legend>Group {at + 1}</legend>
          <Field
            label="Name at the provider"
            required
            value={row.group}
            onInput={(/** @type {{ target: HTMLInputElement }} */ { target }) =>
              setGroups(groups.with(at, { ...row, group: target.value }))
            }
          />
          <RightsFields
            sites={sites}
            value={row}
            onChange={(rights) => setGroups(groups.with(at, { ...row, ...rights }))}
          />
          {groups.length > 1 && (
            <div>
              <button type="button" onClick={() => setGroups(groups.toSpliced(at, 1))}>
                Remove group {at + 1}
              </button>
            </div>
          )}
        </fieldset>
      ))}
      <div>
        <button type="button" onClick={() => setGroups([...groups, NEW_GROUP])}>
          Add group
        </button>
      </div>
    </Dialog>
  );
}
