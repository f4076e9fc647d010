// The frame of the dashboard: sign-in, navigation, and the polls that all pages share.

import { render } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import 'uplot/dist/uPlot.min.css';
import './style/base.css';
import './style/layout.css';
import './style/parts.css';
import './style/site.css';
import { refresh, usePoll, useWarnings } from './api.js';
import { moment, plural } from './format.js';
import { failingOrigins, popsOf, problemsOf } from './mesh.js';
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
import { Join, SignIn, signOut } from './pages/sign-in.jsx';
import { Team } from './pages/team.jsx';
import { Tokens } from './pages/tokens.jsx';
import { Traffic } from './pages/traffic.jsx';
import { Visitors } from './pages/visitors.jsx';
import { Waf } from './pages/waf.jsx';
import { Failure } from './parts/basics.jsx';
import { May } from './parts/forms.jsx';
import { HelpLink } from './parts/help.jsx';
import { Icon } from './parts/icon.jsx';
import { RangePicker } from './parts/range.jsx';
import { link, useRoute } from './route.js';
import { applyTheme } from './theme.js';

/** A token that is limited to some services cannot read the pages with `needsAll`. */
const PAGES = [
  { id: 'overview', title: 'Overview', View: Overview, hasRange: true },
  { id: 'services', title: 'Sites', View: Services, hasRange: true },
  { id: 'purges', title: 'Purges', View: Purges },
  { id: 'traffic', title: 'Traffic', View: Traffic, beginsGroup: true, hasRange: true },
  { id: 'visitors', title: 'Visitors', View: Visitors, hasRange: true },
  { id: 'cache', title: 'Cache', View: Cache, hasRange: true },
  { id: 'requests', title: 'Requests', View: Requests },
  { id: 'logs', title: 'Logs', View: Logs },
  { id: 'rules', title: 'Rules', View: Rules, beginsGroup: true },
  { id: 'waf', title: 'Firewall', View: Waf },
  { id: 'functions', title: 'Functions', View: Functions },
  { id: 'network', title: 'Network', View: Network, beginsGroup: true, needsAll: true },
  { id: 'doctor', title: 'Doctor', View: Doctor, needsAll: true },
  { id: 'plan', title: 'Plan', View: Plan, needsAll: true },
  { id: 'certificates', title: 'Certificates', View: Certificates, needsAll: true },
  { id: 'settings', title: 'Settings', View: Settings, needsAll: true },
  { id: 'team', title: 'Team', View: Team, beginsGroup: true },
  { id: 'tokens', title: 'Tokens', View: Tokens, needsAdmin: true },
  { id: 'audit', title: 'Audit', View: Audit, needsAdmin: true },
];

function App() {
  const { page, code } = useRoute();
  return page === 'join' ? <Join code={code} /> : <Session />;
}

function Session() {
  const caller = usePoll('v1/session', 10_000);
  const isRefused = [401, 403, 429].includes(caller.error?.status);
  const status = usePoll(caller.data && !isRefused && 'v1/status', 10_000);
  if (isRefused) return <SignIn />;
  return status.data ? (
    <Dashboard status={status.data} caller={caller.data} />
  ) : (
    <Failure error={caller.error ?? status.error} />
  );
}

function useMesh(status, caller) {
  const isLimited = Boolean(caller.services);
  const { data, error } = usePoll(!isLimited && 'v1/mesh', 3000);
  const recent = usePoll('v1/analytics?last=1m', 5000).data;
  const services = usePoll('v1/services', 15_000).data?.services;
  const nodes = data?.nodes ?? [];
  // The mesh soon forgets a dead node, but its replicas still name it.
  const replicated = usePoll(data && 'v1/analytics?last=1h&step=5m&limit=0', 15_000).data?.coverage.from_replicas ?? [];
  const gone = replicated.filter((name) => !nodes.some(({ node }) => node === name));
  const statuses = data ? nodes.flatMap((node) => node.report?.status ?? []) : [status];
  const mesh = {
    nodes,
    gone,
    statuses,
    recent,
    services,
    origins: failingOrigins(statuses),
    pops: popsOf(nodes, recent),
  };
  return {
    ...mesh,
    problems: problemsOf(mesh),
    isLimited,
    isLoaded: Boolean(data) || isLimited,
    error,
    caller,
    may: (scope) => caller.scopes.includes(scope) || caller.scopes.includes('admin'),
  };
}

function Dashboard({ status, caller }) {
  const route = useRoute();
  const mesh = useMesh(status, caller);
  const health = usePoll('healthz', 2000, 5000);
  const heading = useRef();
  const pages = PAGES.filter((page) => !(page.needsAll && mesh.isLimited) && (!page.needsAdmin || mesh.may('admin')));
  const { id, title, View, hasRange } = pages.find((page) => page.id === route.page) ?? pages[0];
  const problems = mesh.problems.filter(({ tone }) => tone !== 'info').length;
  const warnings = useWarnings(id);
  const subject = id === 'services' && (route.name ?? (route.step && 'new'));
  const isGone = Boolean(health.error);
  useEffect(() => {
    document.title = `${problems ? `(${problems}) ` : ''}${title} · Starling`;
  }, [title, problems]);
  useEffect(() => {
    if (location.hash) heading.current.focus();
    document.querySelector('nav [aria-current]').scrollIntoView({ block: 'nearest', inline: 'center' });
    scrollTo(0, 0);
  }, [id, subject]);
  useEffect(() => (isGone ? refresh : undefined), [isGone]);
  return (
    <div class="frame">
      <header class="side">
        <span class="brand">
          <Icon name="logo" /> Starling
        </span>
        <nav aria-label="Pages">
          {pages.map((page) => (
            <a
              href={link(page.id)}
              class={page.beginsGroup && 'apart'}
              aria-current={page.id === id ? 'page' : undefined}
            >
              <Icon name={page.id} /> {page.title}
              {page.id === 'overview' && problems > 0 && (
                <b class="alarm" title={plural(problems, 'problem')}>
                  {problems}
                </b>
              )}
            </a>
          ))}
        </nav>
        <div class="session">
          <span class={`dot ${isGone ? 'bad' : 'good'}`} title={`This page is served by ${status.node}`}>
            {status.node}
          </span>
          <a class="manual" href="manual/" target="_blank">
            Manual
          </a>
          <ThemeButton />
          {caller.name && (
            <button class="plain" title="Sign out" onClick={() => signOut(caller)}>
              <Icon name="exit" />
            </button>
          )}
        </div>
      </header>
      <main>
        {isGone && (
          <p class="notice bad gone" role="alert">
            <b>{status.node} does not answer.</b> {health.at && `This page shows the state of ${moment(health.at)}. `}
            It reconnects by itself, and every other node serves the same dashboard.
          </p>
        )}
        <div class="bar">
          <h1 ref={heading} tabindex="-1">
            {subject ? (
              <>
                <a href={link(id)}>{title}</a> / {subject}
              </>
            ) : (
              title
            )}
          </h1>
          {hasRange && !subject && <RangePicker route={route} />}
          <HelpLink page={id} tab={route.name && route.tab} />
        </div>
        <div class={isGone ? 'stack outdated' : 'stack'}>
          <Failure error={mesh.error} />
          {warnings.map((warning) => (
            <p class="notice warn" role="alert">
              <b>Saved with a warning:</b> {warning}
            </p>
          ))}
          <May.Provider value={mesh.may}>
            <View route={route} mesh={mesh} />
          </May.Provider>
        </div>
      </main>
    </div>
  );
}

function ThemeButton() {
  const [theme, setTheme] = useState(document.documentElement.dataset.theme);
  const other = theme === 'dark' ? 'light' : 'dark';
  function toggle() {
    localStorage.setItem('starling-theme', other);
    document.documentElement.dataset.theme = other;
    setTheme(other);
  }
  return (
    <button class="plain" title={`Use the ${other} theme`} onClick={toggle}>
      <Icon name={other} />
    </button>
  );
}

applyTheme();
render(<App />, document.getElementById('app'));
