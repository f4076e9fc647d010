// The frame of the dashboard: sign-in, navigation, and the polls that all pages share.

import { render } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import 'uplot/dist/uPlot.min.css';
import './style/base.css';
import './style/layout.css';
import './style/parts.css';
import './style/site.css';
import { hasToken, refresh, request, setToken, usePoll, useWarnings } from './api.js';
import { moment, plural } from './format.js';
import { failingOrigins, popsOf, problemsOf } from './mesh.js';
import { Audit } from './pages/audit.jsx';
import { Cache } from './pages/cache.jsx';
import { Certificates } from './pages/certificates.jsx';
import { Functions } from './pages/functions.jsx';
import { Logs } from './pages/logs.jsx';
import { Network } from './pages/network.jsx';
import { Overview } from './pages/overview.jsx';
import { Plan } from './pages/plan.jsx';
import { Purges } from './pages/purges.jsx';
import { Rules } from './pages/rules.jsx';
import { Services } from './pages/services.jsx';
import { Settings } from './pages/settings.jsx';
import { Tokens } from './pages/tokens.jsx';
import { Traffic } from './pages/traffic.jsx';
import { Visitors } from './pages/visitors.jsx';
import { Waf } from './pages/waf.jsx';
import { Failure } from './parts/basics.jsx';
import { Field, Form } from './parts/forms.jsx';
import { Icon } from './parts/icon.jsx';
import { RangePicker } from './parts/range.jsx';
import { link, useRoute } from './route.js';

/** A token that is limited to some services cannot read the pages with `needsAll`. */
const PAGES = [
  { id: 'overview', title: 'Overview', View: Overview, hasRange: true },
  { id: 'traffic', title: 'Traffic', View: Traffic, hasRange: true },
  { id: 'visitors', title: 'Visitors', View: Visitors, hasRange: true },
  { id: 'cache', title: 'Cache', View: Cache, hasRange: true },
  { id: 'logs', title: 'Logs', View: Logs },
  { id: 'services', title: 'Sites', View: Services, hasRange: true },
  { id: 'rules', title: 'Rules', View: Rules },
  { id: 'waf', title: 'Firewall', View: Waf },
  { id: 'functions', title: 'Functions', View: Functions },
  { id: 'purges', title: 'Purges', View: Purges },
  { id: 'network', title: 'Network', View: Network, needsAll: true },
  { id: 'plan', title: 'Plan', View: Plan, needsAll: true },
  { id: 'certificates', title: 'Certificates', View: Certificates, needsAll: true },
  { id: 'settings', title: 'Settings', View: Settings, needsAll: true },
  { id: 'tokens', title: 'Tokens', View: Tokens, needsAll: true },
  { id: 'audit', title: 'Audit', View: Audit, needsAll: true },
];

function App() {
  const status = usePoll('v1/status', 10_000);
  if ([401, 403].includes(status.error?.status)) return <SignIn />;
  return status.data ? <Dashboard status={status.data} /> : <Failure error={status.error} />;
}

function SignIn() {
  async function signIn({ token }) {
    setToken(token.trim());
    await request('GET', 'v1/status').catch((error) => {
      setToken('');
      throw error;
    });
  }
  return (
    <main class="card sign-in">
      <h1 class="brand">
        <Icon name="logo" /> Starling
      </h1>
      <Form action="Sign in" onSubmit={signIn}>
        <Field
          label="Token"
          name="token"
          type="password"
          required
          autofocus
          hint="It needs the scope read, and stays in this tab only."
        />
      </Form>
    </main>
  );
}

function useMesh(status) {
  const { data, error } = usePoll('v1/mesh', 3000);
  const recent = usePoll('v1/analytics?last=1m', 5000).data;
  const services = usePoll('v1/services', 15_000).data?.services;
  const nodes = data?.nodes ?? [];
  // The mesh soon forgets a dead node, but its replicas still name it.
  const replicated = usePoll(data && 'v1/analytics?last=1h&step=5m&limit=0', 15_000).data?.coverage.from_replicas ?? [];
  const gone = replicated.filter((name) => !nodes.some(({ node }) => node === name));
  const statuses = data ? nodes.flatMap((node) => node.report?.status ?? []) : [status];
  const isLimited = error?.status === 403;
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
    error: !isLimited && error,
  };
}

function Dashboard({ status }) {
  const route = useRoute();
  const mesh = useMesh(status);
  const health = usePoll('healthz', 2000, 5000);
  const heading = useRef();
  const pages = PAGES.filter((page) => !(page.needsAll && mesh.isLimited));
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
    document.querySelector('nav [aria-current]').scrollIntoView({ inline: 'center' });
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
            <a href={link(page.id)} aria-current={page.id === id ? 'page' : undefined}>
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
          <ThemeButton />
          {hasToken() && (
            <button class="plain" title="Sign out" onClick={signOut}>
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
        </div>
        <div class={isGone ? 'stack outdated' : 'stack'}>
          <Failure error={mesh.error} />
          {warnings.map((warning) => (
            <p class="notice warn" role="alert">
              <b>Saved with a warning:</b> {warning}
            </p>
          ))}
          <View route={route} mesh={mesh} />
        </div>
      </main>
    </div>
  );
}

function signOut() {
  setToken('');
  location.reload();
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

const preferred = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
document.documentElement.dataset.theme = localStorage.getItem('starling-theme') ?? preferred;
render(<App />, document.getElementById('app'));
