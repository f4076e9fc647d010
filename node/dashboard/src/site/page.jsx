// The page of one site.

import { useMemo } from 'preact/hooks';
import { usePoll } from '../api.js';
import { some } from '../format.js';
import { Failure } from '../parts/basics.jsx';
import { link } from '../route.js';
import { TomlButton } from './change.jsx';
import { isStaged, pathOf, siteOf } from './definition.js';
import { Setup } from './setup.jsx';
import { TABS } from './tabs.jsx';
import { parse } from './toml.js';
import { History, Staged } from './versions.jsx';

export function Site({ route, mesh, schema, staged }) {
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
  const { id, View } = tabs.find(({ id }) => id === route.tab) ?? tabs[0];
  const isStaging = Boolean(staged && isStaged(staged));
  return (
    <>
      <div class="bar links">
        <span class="muted rest">{some(site.hosts)}</span>
        <a href={link('traffic', { service: name })}>Traffic</a>
        <a href={link('requests', { service: name })}>Requests</a>
        {mesh.may('purge') && <a href={link('purges', { service: name })}>Purge</a>}
        {site.config && <TomlButton site={site} />}
      </div>
      <div class="tabs" role="group" aria-label="Parts of the site">
        {tabs.map((tab) => (
          <a href={link('services', { name, tab: tab.id })} aria-current={tab.id === id ? 'page' : undefined}>
            {tab.title}
          </a>
        ))}
      </div>
      <Failure error={error ?? (site.problem && { message: site.problem })} />
      {site.file_definition?.includes('"(hidden)"') && (
        <p class="notice info">
          This site comes from a node's file, whose secrets are hidden here. To use the forms, first choose Edit TOML
          and replace each <code>(hidden)</code>.
        </p>
      )}
      {staged && (isStaging || id === 'versions' || (id === 'status' && staged.state === 'undone')) && (
        <Staged staged={staged} mayEnd={Boolean(site.config)} />
      )}
      <View key={id} {...{ site, mesh, route, isStaging }} />
    </>
  );
}
