// The page of one site.

import { useMemo } from 'preact/hooks';
import { usePoll } from '../api.js';
import { some } from '../format.js';
import { Badge, Failure, Tabs } from '../parts/basics.jsx';
import { link } from '../route.js';
import { TomlButton } from './change.jsx';
import { isStaged, pathOf, siteOf } from './definition.js';
import { Setup } from './setup.jsx';
import { TABS } from './tabs.jsx';
import { parse } from './toml.js';
import { History, Staged } from './versions.jsx';

/** Links to these tabs of earlier releases still work. */
const FORMER_TABS = { images: 'content', versions: 'history' };

export function Site({ route, mesh, schema, state, staged }) {
  const { name } = route;
  const { data, error } = usePoll(pathOf(name), 5000);
  const site = useMemo(() => {
    const site = data && siteOf(data);
    return site?.text ? { ...site, schema, config: parse(site.text) } : site;
  }, [data, schema]);
  // A rollback brings a deleted site back.
  if (error?.status === 404) return <History name={name} />;
  if (!site) return <Failure error={error} />;
  if (route.step) return <Setup site={site} step={route.step} />;
  const tabs = TABS.filter(({ needsConfig }) => site.config || !needsConfig);
  const { id, View } = tabs.find(({ id }) => id === (FORMER_TABS[route.tab] ?? route.tab)) ?? tabs[0];
  const isStaging = Boolean(staged && isStaged(staged));
  return (
    <>
      <div class="bar links">
        {!site.is_dashboard && <Badge {...state} />}
        <span class="muted rest">{some(site.hosts)}</span>
        {site.config && <TomlButton site={site} />}
      </div>
      <Tabs label="Parts of the site" tabs={tabs} current={id} linkTo={(tab) => link('services', { name, tab })} />
      <Failure error={error} />
      {site.file_definition?.includes('"(hidden)"') && (
        <p class="notice info">
          This site comes from a node's file, whose secrets are hidden here. To use the forms, first choose Edit TOML
          and replace each <code>(hidden)</code>.
        </p>
      )}
      {staged && (isStaging || id === 'history' || (id === 'status' && staged.state === 'undone')) && (
        <Staged staged={staged} mayEnd={Boolean(site.config)} />
      )}
      <View key={id} {...{ site, mesh, state, isStaging }} route={{ ...route, service: name }} />
    </>
  );
}
