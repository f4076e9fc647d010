// The question before a site is deleted.

import { request } from '../api.js';
import { plural, some } from '../format.js';
import { Dialog } from '../parts/forms.jsx';
import { link } from '../route.js';
import { pathOf } from './definition.js';

/**
 * @param {object} properties
 * @param {import('../types.js').Site & { source: string, etag: string, is_dashboard: boolean }} properties.site
 * @param {number} [properties.requests] Those of the last minute.
 * @param {() => void} properties.onClose
 */
export function Delete({ site: { name, hosts, source, etag, is_dashboard }, requests = 0, onClose }) {
  async function remove() {
    await request('DELETE', pathOf(name), undefined, { etag });
    location.hash = link('services');
  }
  return (
    <Dialog title={`Delete ${name}?`} action="Delete on all nodes" isDangerous onSubmit={remove} onClose={onClose}>
      {is_dashboard && (
        <p class="notice bad">
          <b>This locks everybody out</b> who uses the dashboard or the API at {some(hosts)}. To undo it, you need
          access to a node’s machine.
        </p>
      )}
      <p>
        Clients of <b>{some(hosts)}</b> get status 421, unless another site matches their host.
        {requests > 0 && ` They sent ${plural(requests, 'request')} in the last minute.`}
      </p>
      <p>
        {source === 'file'
          ? 'The deletion overrides the configuration files of the nodes.'
          : 'Its versions are kept, so it can be rolled back.'}{' '}
        Its grant and its limits are deleted for good.
      </p>
    </Dialog>
  );
}
