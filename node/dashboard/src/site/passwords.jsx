// The users of a password rule. The node hashes a password before it enters the definition.

/** @import { FieldEvent, Values } from '../types.js' */
import { request } from '../api.js';
import { Field } from '../parts/forms.jsx';
import { pathOf } from './definition.js';
import { listOf } from './values.js';

/** @typedef {string | typeof NEW_USER} User A saved user is `NAME:HASH`. */

export const NEW_USER = { name: '', password: '' };

/** @param {User} user */
export const nameOf = (user) => (typeof user === 'string' ? user.split(':')[0] : user.name);

/**
 * @param {string} site
 * @param {Values} rule
 */
export async function withHashes(site, rule) {
  if (!rule.basic_auth?.users) return rule;
  /** @param {typeof NEW_USER} user */
  const hash = ({ name, password }) =>
    request('POST', `${pathOf(site)}/password-hash`, { name: name.trim(), password }, { isChange: false });
  const users = [];
  for (const user of listOf(rule.basic_auth.users)) {
    users.push(typeof user === 'string' ? user : (await hash(user)).user);
  }
  return { ...rule, basic_auth: { ...rule.basic_auth, users } };
}

/** @param {{ value?: User | User[], onChange: (users: User[]) => void }} properties */
export function Users({ value, onChange }) {
  /** @type {User[]} */
  const users = listOf(value);
  const rows = users.map((user, at) => {
    const remove = users.length > 1 && (
      <button
        type="button"
        class="extra"
        aria-label={`Remove ${nameOf(user)}`}
        onClick={() => onChange(users.toSpliced(at, 1))}
      >
        Remove
      </button>
    );
    if (typeof user === 'string') {
      const renew = () => onChange(users.with(at, { ...NEW_USER, name: nameOf(user) }));
      return (
        <div class="bar">
          <b class="rest">{nameOf(user)}</b>
          <button type="button" class="extra" onClick={renew}>
            Change password
          </button>
          {remove}
        </div>
      );
    }
    /** @param {'name' | 'password'} part */
    const bind = (part) => ({
      value: user[part],
      /** @param {FieldEvent} event */
      onInput: ({ currentTarget }) => onChange(users.with(at, { ...user, [part]: currentTarget.value })),
    });
    return (
      <div class="columns">
        <Field
          label="User name"
          required
          pattern="[^:]+"
          title="A name has no colon."
          autocomplete="off"
          {...bind('name')}
        />
        <Field label="Password" required type="password" autocomplete="new-password" {...bind('password')} />
        {remove}
      </div>
    );
  });
  return (
    <>
      {rows}
      <button type="button" class="extra" onClick={() => onChange([...users, NEW_USER])}>
        Add user
      </button>
    </>
  );
}
