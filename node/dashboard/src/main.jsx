// The frame of the dashboard: sign-in, navigation, and the polls that all pages share.

import { render } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import 'uplot/dist/uPlot.min.css';
import './style/base.css';
import './style/layout.css';
import './style/parts.css';
import './style/site.css';
import './people/people.css';
import { query, refresh, usePoll, useWarnings } from './api.js';
import { moment, plural } from './format.js';
import { menuOf } from './menu.js';
import { REPORTS_MAX, failingOrigins, nodeCountOf, popsOf, popsOfLargeMesh, problemsOf } from './mesh.js';
import { Join, SignIn, SsoReturn, isSsoReturn, signOut } from './pages/sign-in.jsx';
import { Failure, Prose, Tabs } from './parts/basics.jsx';
import { May } from './parts/forms.jsx';
import { HelpLink } from './parts/help.jsx';
import { Icon } from './parts/icon.jsx';
import { RangePicker } from './parts/range.jsx';
import { SignInReminder } from './people/account.jsx';
import { link, useRoute } from './route.js';
import { applyTheme } from './theme.js';

function App() {
  const { page, code } = useRoute();
  if (isSsoReturn()) return <SsoReturn />;
  return page === 'join' ? <Join code={code} /> : <Session />;
}

function Session() {
  const caller = usePoll('v1/session', 10_000);
  const isRefused = [401, 403, 429].includes(caller.error?.status);
  const status = usePoll(caller.data && !isRefused && 'v1/status', 10_000);
  if (isRefused) return <SignIn />;
  if (caller.data) return <Dashboard status={status.data} caller={caller.data} />;
  return (
    <main class="card sign-in">
      <h1 class="brand">
        <Icon name="logo" /> Starling
      </h1>
      {caller.error ? <Failure error={caller.error} /> : <p class="muted">Loading…</p>}
    </main>
  );
}

/** The pages on which a person can open another PoP of a large mesh. */
const PAGES_OF_NODES = ['network', 'certificates'];

/** The page of nodes to ask for. A small mesh fits on one. */
function pageOfNodes(status, route) {
  if (!status?.mesh || nodeCountOf(status.mesh) <= REPORTS_MAX) return { limit: REPORTS_MAX };
  const opened = PAGES_OF_NODES.includes(route.page) ? route : {};
  return { pop: opened.pop || `${status.region}/${status.pop}`, limit: REPORTS_MAX, after: opened.after };
}

function useMesh(status, caller, route) {
  const isLimited = Boolean(caller.services);
  const page = pageOfNodes(status, route);
  const { data, error } = usePoll(!isLimited && status && `v1/mesh?${query(page)}`, 3000);
  // `next` shows that the mesh has grown since the last status.
  const isLarge = Boolean(data?.pops && (page.pop || data.next));
  const recent = usePoll('v1/analytics?last=1m', 5000).data;
  const all = usePoll('v1/services', 15_000).data?.services;
  const nodes = data?.nodes ?? [];
  // The mesh soon forgets a dead node, but its replicas still name it. One page of nodes cannot tell which are gone.
  const lastHour = usePoll(data && !isLarge && 'v1/analytics?last=1h&step=5m&limit=0', 15_000).data;
  const replicated = lastHour?.coverage.from_replicas ?? [];
  const gone = replicated.filter((name) => !nodes.some(({ node }) => node === name));
  const statuses = data ? nodes.flatMap((node) => node.report?.status ?? []) : [status].filter(Boolean);
  const mesh = {
    isLarge,
    nodes,
    openPop: page.pop,
    next: data?.next,
    gone,
    statuses,
    recent,
    services: all?.filter(({ is_dashboard }) => !is_dashboard),
    dashboard: all?.find(({ is_dashboard }) => is_dashboard),
    origins: failingOrigins(statuses),
    pops: isLarge ? popsOfLargeMesh(data, recent) : popsOf(nodes, recent),
  };
  return {
    ...mesh,
    problems: problemsOf(mesh),
    isLimited,
    isLoaded: Boolean(isLimited ? status : data),
    error,
    caller,
    may: (scope) => caller.scopes.includes(scope) || caller.scopes.includes('admin'),
  };
}

function Dashboard({ status, caller }) {
  const route = useRoute();
  const mesh = useMesh(status, caller, route);
  const health = usePoll('healthz', 2000, 5000);
  const heading = useRef();
  const menu = menuOf(mesh);
  const pages = menu.find((group) => group.some(({ id }) => id === route.page)) ?? menu[0];
  const { id, title, View, hasRange } = pages.find((page) => page.id === route.page) ?? pages[0];
  const problems = mesh.problems.filter(({ tone }) => tone !== 'info').length;
  const warnings = useWarnings(`${id} ${route.tab}`);
  const subject = id === 'services' && (route.name ?? (route.step && 'new'));
  const isGone = Boolean(health.error);
  useEffect(() => {
    document.title = `${problems ? `(${problems}) ` : ''}${subject || title} · Starling`;
  }, [title, subject, problems]);
  useEffect(() => {
    if (location.hash) heading.current.focus();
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
          {menu.map(([page]) => (
            <a href={link(page.id)} aria-current={page === pages[0] ? 'page' : undefined}>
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
          <a class="person" href={link('account')} title={status && `This page is served by ${status.node}`}>
            {caller.name ?? 'Local access'}
          </a>
          <a href="manual/" target="_blank">
            Manual
          </a>
          {caller.name && (
            <button class="plain" onClick={() => signOut(caller)}>
              Sign out
            </button>
          )}
          <ThemeButton />
        </div>
      </header>
      <main>
        {isGone && (
          <p class="notice bad gone" role="alert">
            <b>{status?.node ?? 'The node'} does not answer.</b>{' '}
            {health.at && `This page shows the state of ${moment(health.at)}. `}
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
        {!subject && pages.length > 1 && (
          <Tabs label={`Pages of ${pages[0].title}`} tabs={pages} current={id} linkTo={link} />
        )}
        <div class={isGone ? 'stack outdated' : 'stack'}>
          <Failure error={mesh.error} />
          {id !== 'account' && <SignInReminder caller={caller} />}
          {warnings.map((warning) => (
            <p class="notice warn" role="alert">
              <b>Saved with a warning:</b> <Prose text={warning} />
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
