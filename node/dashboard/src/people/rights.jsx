// A role and its sites, in words and as fields of a form.

import { some } from '../format.js';
import { Field } from '../parts/forms.jsx';

/**
 * @typedef {string[] | null} Sites Null stands for all.
 * @typedef {{ role: string, services?: Sites, expires_at?: string }} Rights
 */

/** @type {Record<string, { title: string, ability: string }>} */
export const ROLES = {
  view: { title: 'View', ability: 'see traffic, logs and status' },
  purge: { title: 'Purge', ability: 'see traffic and empty the cache' },
  edit: { title: 'Edit', ability: 'change settings, files and functions' },
  admin: { title: 'Admin', ability: 'do everything' },
};

/** @param {string} text */
export const time = (text) => new Date(text).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'short' });

/** @param {{ services?: Sites }} rights */
export const sitesOf = ({ services }) => (services ? some(services) || 'none' : 'all');

/** @param {{ services?: { name: string, is_dashboard?: boolean }[] }} mesh */
export const siteNames = ({ services = [] }) => services.filter((site) => !site.is_dashboard).map(({ name }) => name);

/** @param {Rights & { name: string }} person */
export const YourRights = ({ name, role, services, expires_at }) => (
  <p>
    As <b>{name}</b> you have the role <b>{ROLES[role].title}</b> for <b>{services?.join(', ') ?? 'all sites'}</b>
    {expires_at && `, until ${time(expires_at)}`}. You can {ROLES[role].ability}.
  </p>
);

/** @param {{ sites: string[], value: Rights, onChange: (rights: Rights) => void }} properties */
export function RightsFields({ sites, value: { role, services }, onChange }) {
  /** @param {{ target: HTMLSelectElement }} event */
  const choose = ({ target }) => onChange({ role: target.value, services: target.value === 'admin' ? null : services });
  return (
    <>
      <Field label="Role" as="select" value={role} onChange={choose}>
        {Object.entries(ROLES).map(([id, { title, ability }]) => (
          <option value={id}>
            {title}: {ability}
          </option>
        ))}
      </Field>
      {role !== 'admin' && (
        <SiteChoice sites={sites} value={services} onChange={(chosen) => onChange({ role, services: chosen })} />
      )}
    </>
  );
}

/** @param {{ sites: string[], value?: Sites, isLimited?: boolean, onChange: (sites: Sites) => void }} properties */
export function SiteChoice({ sites, value, isLimited, onChange }) {
  return (
    <div class="site-choice" role="group" aria-label="Sites">
      {!isLimited && (
        <label class="check">
          <input type="checkbox" checked={!value} onChange={() => onChange(value ? null : [])} /> All sites
        </label>
      )}
      {value &&
        [...new Set([...sites, ...value])].map((name) => (
          <label class="check" key={name}>
            <input
              type="checkbox"
              checked={value.includes(name)}
              required={value.length === 0}
              onChange={() => onChange(value.includes(name) ? value.filter((one) => one !== name) : [...value, name])}
            />
            {name}
          </label>
        ))}
    </div>
  );
}
