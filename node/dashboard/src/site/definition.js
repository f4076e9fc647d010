// A site's definition, with the version that a change of it begins from.

import { request } from '../api.js';

/** This name stands for the rules for all sites. */
export const ALL = '*';

/** The id of this page's last commit for each site, which a check must wait for. */
export const lastCommits = new Map();

export const pathOf = (name) => `v1/services/${encodeURIComponent(name)}`;

/** Only somebody who may change a site gets its `text` and `etag`. */
export const siteOf = (service) => ({ ...service, text: service.definition ?? service.file_definition });

export async function load(name) {
  const answer = await request('GET', name === ALL ? 'v1/rules' : pathOf(name));
  if (!answer.etag) throw new Error('Your role does not allow this change.');
  if (name !== ALL) return siteOf(answer);
  if (!answer.definition && answer.rules.some(({ service }) => service === ALL))
    throw new Error('The rules for all sites are in the files of the nodes. Please add the rule there.');
  return { name, etag: answer.etag, text: answer.definition ?? '' };
}

/** A site without an `etag` is new. With `pop`, the change is staged there. */
export async function save({ name, etag }, definition, pop) {
  const options = { type: 'application/toml', etag };
  if (pop) return request('POST', `${pathOf(name)}/staged`, { definition, pop }, { etag });
  const [method, path] = etag ? ['PUT', name === ALL ? 'v1/rules' : pathOf(name)] : ['POST', 'v1/services'];
  lastCommits.set(name, (await request(method, path, definition, options)).id);
}

export const preview = ({ name, etag }, definition) =>
  request('POST', `${pathOf(name)}/preview`, definition, { type: 'application/toml', etag, isChange: false });

export const isStaged = ({ state }) => state === 'running' || state === 'waiting';

/** The mesh stores `images = true` as `images = {}`, for earlier releases. This undoes that in a text or a difference. */
export const inCurrentForm = (text) => text.replace(/^([-+ ]?(?:images|html|rum|health|bucket) = )\{\}$/gm, '$1true');
