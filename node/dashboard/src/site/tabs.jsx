// What each tab of a site's page shows.

import { usePoll } from '../api.js';
import { UploadButton } from '../pages/certificates.jsx';
import { Chart } from '../parts/chart.jsx';
import { GRAPHS, Totals } from '../parts/figures.jsx';
import { RangePicker, useAnalytics } from '../parts/range.jsx';
import { link } from '../route.js';
import { Blocked, isBlock } from './block.jsx';
import { Check } from './check.jsx';
import { Domains } from './domains.jsx';
import { Origins } from './origins.jsx';
import { Releases } from './releases.jsx';
import { SiteRules } from './rules.jsx';
import { Section } from './section.jsx';
import { History } from './versions.jsx';

/** A tab with `needsConfig` is only for those who may change the site. */
export const TABS = [
  { id: 'status', title: 'Status', View: Status },
  { id: 'domains', title: 'Domains', View: DomainsTab },
  { id: 'origins', title: 'Origins', View: OriginsTab, needsConfig: true },
  { id: 'caching', title: 'Caching', View: Caching, needsConfig: true },
  { id: 'rules', title: 'Rules', View: Rules, needsConfig: true },
  { id: 'images', title: 'Images', View: Images, needsConfig: true },
  { id: 'security', title: 'Security', View: Security, needsConfig: true },
  { id: 'versions', title: 'Versions', View: Versions },
];

function Status({ site, mesh, route, isStaging }) {
  const traffic = useAnalytics({ ...route, service: site.name });
  return (
    <>
      <Check name={site.name} version={`${site.version} ${isStaging}`} />
      <div class="columns">
        <Domains
          site={site}
          isBrief
          actions={<a href={link('services', { name: site.name, step: 'dns' })}>Setup guide</a>}
        />
        <Origins site={site} mesh={mesh} isBrief />
      </div>
      <div class="bar">
        <h2 class="rest">Traffic</h2>
        <RangePicker route={route} />
      </div>
      <Totals poll={traffic} />
      <div class="columns">
        <Chart {...GRAPHS.requests} report={traffic.data} />
        <Chart {...GRAPHS.hits} report={traffic.data} />
      </div>
    </>
  );
}

function DomainsTab({ site }) {
  return (
    <>
      <Domains site={site} actions={<UploadButton name={site.name} />} />
      {site.config && (
        <Section
          site={site}
          title="HTTPS"
          names={['https', 'hsts']}
          about="Once every domain has a certificate, you can redirect all visitors to HTTPS."
        />
      )}
    </>
  );
}

function OriginsTab({ site, mesh }) {
  return (
    <>
      <Origins site={site} mesh={mesh} />
      <div class="columns">
        <Section
          site={site}
          title="Connection"
          path="origin"
          names={['host_header', 'sni', 'connect_timeout', 'head_timeout']}
          about="These settings apply to all origins of the site."
        />
        <Section
          site={site}
          title="Health checks"
          path="health"
          names={['path', 'interval']}
          about="The nodes request each origin regularly, and avoid one that fails."
        />
      </div>
      <Section
        site={site}
        title="Maintenance"
        names={['maintenance', 'maintenance_allow']}
        about="Visitors get an error page while you work on the origin."
      />
    </>
  );
}

function Caching({ site }) {
  const lifetimes = ['ttl', 'default_ttl', 'ttl_max', 'browser_ttl', 'grace'];
  return (
    <>
      <SiteRules
        site={site}
        title="Cache rules"
        note="What is cached already keeps its lifetime until you purge it."
        kinds={['cache', 'bypass', 'default', 'query']}
        having={[...lifetimes, 'bypass', 'store', 'key', 'query_allow', 'query_deny', 'keep_query', 'drop_query']}
        empty="Without a rule, the origin's Cache-Control header decides."
      />
      <div class="columns">
        <Section
          site={site}
          title="Application"
          names={['preset']}
          about="A preset knows what an application such as WordPress may cache, and what is private."
        />
        <Section site={site} title="Compression" path="compression" names={['enabled']} />
        <Section
          site={site}
          title="Lifetimes and cookies"
          path="policy"
          names={['stale_while_revalidate', 'stale_if_error', 'harmless_cookies']}
          about="These lifetimes apply where the origin states none. A harmless cookie is not taken for a session."
        />
        <Section
          site={site}
          title="Cache key"
          path="key"
          names={['headers', 'cookies']}
          about="Requests with the same key share a response. A change causes misses."
        />
      </div>
    </>
  );
}

function Rules({ site }) {
  const others = ['routes', 'bypass', 'request_headers', 'response_headers'].filter((name) => site.config[name]);
  return (
    <>
      <SiteRules
        site={site}
        title="Rules and redirects"
        note="They run from top to bottom."
        kinds={['redirect', 'redirects', 'header', 'rewrite', 'other']}
        empty="The site has no rule yet."
      />
      {others.length > 0 && (
        <Section site={site} title="Routes and headers" names={others} about="These apply beside the rules." />
      )}
    </>
  );
}

function Images({ site }) {
  return (
    <Section
      site={site}
      title="Image resizing"
      path="images"
      names={['convert', 'formats', 'quality', 'widths']}
      about="The nodes resize images and convert them to WebP or AVIF. A URL names the size, as in `/photo.jpg?width=640`."
    />
  );
}

function Security({ site }) {
  const sets = usePoll('v1/waf', 15_000).data?.sets.map(({ name }) => name);
  return (
    <>
      <Blocked site={site} />
      <SiteRules
        site={site}
        title="Limits and guards"
        kinds={['limit', 'refuse', 'challenge']}
        having={['limit', 'bandwidth', 'respond', 'challenge', 'basic_auth', 'forward_auth', 'signed', 'waf']}
        except={isBlock}
        empty="The site has no limit or guard."
      />
      <Section
        site={site}
        title="Firewall"
        path="waf"
        names={['rules', 'mode', 'paranoia']}
        choices={{ rules: sets?.length ? sets : undefined }}
        about="The firewall stops SQL injection, cross-site scripting and similar attacks. Let it detect for some days before it blocks."
      >
        {site.config.waf && <a href={link('waf')}>See its matches and false alarms</a>}
        {!site.config.waf && sets?.length === 0 && (
          <p class="notice info">
            It needs a rule set, which an administrator uploads on the page <a href={link('waf')}>Firewall</a>.
          </p>
        )}
      </Section>
    </>
  );
}

function Versions({ site }) {
  return (
    <>
      <History name={site.name} site={site} />
      {site.has_bucket && <Releases name={site.name} />}
    </>
  );
}
