// The entries of the menu, and the pages that are their tabs. A page's id is part of links that people keep.

/** @import { Mesh } from './types.js' */
import { Audit } from './pages/audit.jsx';
import { Cache } from './pages/cache.jsx';
import { Certificates } from './pages/certificates.jsx';
import { Doctor } from './pages/doctor.jsx';
import { Functions } from './pages/functions.jsx';
import { Logs } from './pages/logs.jsx';
import { Network } from './pages/network.jsx';
import { Overview } from './pages/overview.jsx';
import { Plan } from './pages/plan.jsx';
import { Purges } from './pages/purges.jsx';
import { Requests } from './pages/requests.jsx';
import { Rules } from './pages/rules.jsx';
import { Services } from './pages/services.jsx';
import { Settings } from './pages/settings.jsx';
import { Team } from './pages/team.jsx';
import { Tokens } from './pages/tokens.jsx';
import { Traffic } from './pages/traffic.jsx';
import { Usage } from './pages/usage.jsx';
import { Visitors } from './pages/visitors.jsx';
import { Waf } from './pages/waf.jsx';
import { Account } from './people/account.jsx';

/**
 * @typedef {object} Page
 * @property {string} id
 * @property {string} title
 * @property {import('preact').ComponentType<any>} View
 * @property {boolean} [hasRange] It shows a range of time.
 * @property {boolean} [needsAll] A caller who has only some sites cannot read it.
 * @property {string} [needs] The scope that reads it.
 */

/** @type {Page[][]} The first page of each group names its entry. */
const GROUPS = [
  [
    { id: 'overview', title: 'Overview', View: Overview, hasRange: true },
    { id: 'doctor', title: 'Doctor', View: Doctor, needsAll: true },
  ],
  [
    { id: 'services', title: 'Sites', View: Services, hasRange: true },
    { id: 'usage', title: 'Usage', View: Usage },
    { id: 'purges', title: 'Purges', View: Purges },
    { id: 'rules', title: 'Lists', View: Rules },
    { id: 'waf', title: 'Security', View: Waf },
    { id: 'functions', title: 'Functions', View: Functions },
  ],
  [
    { id: 'traffic', title: 'Traffic', View: Traffic, hasRange: true },
    { id: 'requests', title: 'Requests', View: Requests },
    { id: 'logs', title: 'Live log', View: Logs },
    { id: 'cache', title: 'Misses', View: Cache, hasRange: true },
    { id: 'visitors', title: 'Page speed', View: Visitors, hasRange: true },
  ],
  [
    { id: 'network', title: 'Network', View: Network, needsAll: true },
    { id: 'certificates', title: 'Certificates', View: Certificates, needsAll: true },
    { id: 'plan', title: 'Plan', View: Plan, needsAll: true },
  ],
  [
    { id: 'team', title: 'Team', View: Team, needs: 'admin' },
    { id: 'account', title: 'Account', View: Account },
    { id: 'tokens', title: 'Tokens', View: Tokens, needs: 'edit' },
    { id: 'audit', title: 'Audit log', View: Audit, needs: 'admin' },
  ],
  [{ id: 'settings', title: 'Settings', View: Settings, needsAll: true }],
];

/**
 * The groups of pages that the caller can read.
 * @param {Mesh} mesh
 */
export function menuOf({ isLimited, may }) {
  /** @param {Page} page */
  const isReadable = ({ needsAll, needs }) => !(needsAll && isLimited) && (!needs || may(needs));
  return GROUPS.map((pages) => pages.filter(isReadable)).filter((pages) => pages.length > 0);
}
