// The blocked addresses of a site are its first rule. So its editor can change them, and a rollback undoes that.

import { words } from '../format.js';
import { Card, Table } from '../parts/basics.jsx';
import { Field } from '../parts/forms.jsx';
import { ChangeButton } from './change.jsx';
import { addressesOf } from './conditions.jsx';
import { freeName, withRules } from './rules.jsx';
import { isSame, listOf } from './values.js';

const NAME = 'blocked-addresses';
const HELP = 'features/protection.html';
const NOTE = 'A blocked client gets status 403 from this site, also for cached pages.';

const addressesIn = (rule) => words(/^ip\.src in \{([^}]*)\}$/.exec(rule.when)?.[1] ?? '');
const blockedBy = (rules) => rules.filter(isBlock).flatMap(addressesIn);

/** A rule that somebody has given another condition or action is an ordinary one. */
export const isBlock = ({ name, when, ...actions }) =>
  `${name}`.startsWith(NAME) && addressesIn({ when }).length > 0 && isSame(actions, { respond: 403 });

const withBlocked = (config, edit) =>
  withRules(config, (rules) => {
    const [addresses, others] = [[...new Set(edit(blockedBy(rules)))], rules.filter((rule) => !isBlock(rule))];
    const name = freeName(others, NAME);
    return addresses.length ? [{ name, when: `ip.src in {${addresses.join(' ')}}`, respond: 403 }, ...others] : others;
  });

const form = (text, setText) => (
  <Field
    label="Addresses or networks"
    required
    placeholder="192.0.2.7, 2001:db8::/32"
    value={text}
    onInput={({ target }) => setText(target.value)}
  />
);

/** Without an `address`, it asks for some. */
export const BlockButton = ({ service, address, label = 'Block', ...button }) => (
  <ChangeButton
    {...button}
    label={label}
    title={address ? `Block ${address} on ${service}?` : label}
    note={NOTE}
    help={HELP}
    site={service}
    initial={address ?? ''}
    form={address ? undefined : form}
    edit={(config, text) => withBlocked(config, (blocked) => [...blocked, ...addressesOf(text)])}
  />
);

export function Blocked({ site }) {
  const unblock = (address) => (
    <ChangeButton
      label="Unblock"
      subject={address}
      title={`Unblock ${address}?`}
      site={site.name}
      edit={(config) => withBlocked(config, (blocked) => blocked.filter((other) => other !== address))}
    />
  );
  const columns = [
    { title: 'Address', kind: 'url', cell: (address) => address },
    { title: 'Actions', kind: 'actions', cell: unblock },
  ];
  return (
    <Card
      title="Blocked addresses"
      help={HELP}
      note={NOTE}
      actions={<BlockButton service={site.name} label="Block an address" />}
    >
      <Table
        columns={columns}
        rows={blockedBy(listOf(site.config.rules))}
        rowKey={String}
        pageSize={10}
        empty="No address is blocked."
      />
    </Card>
  );
}
