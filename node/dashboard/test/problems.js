// One cause of a site's errors gives one banner, which shows those errors. It hides those of no other site.

import assert from 'node:assert/strict';

import { problemsOf } from '../src/mesh.js';

globalThis.location = new URL('http://localhost/#/');

const erring = (name) => ({ name, requests: 100, status: { '5xx': 40 } });
const problem = (code, part) => ({ code, text: code, subject: { service: 'shop', ...part } });
const origin = (url) => ({ service: 'shop', url, cause: 'it refuses', nodes: ['lon-1'] });
const CAUSES = [
  { origins: [origin('http://api')] },
  { origins: [origin('connector://office')], diagnosis: [problem('ConnectorAway', { connector: 'office' })] },
  ...['ServiceInMaintenance', 'FunctionFailing', 'BlocksLost', 'WafRulesMissing'].map((code) => ({
    diagnosis: [problem(code)],
  })),
];

for (const { origins = [], diagnosis = [] } of CAUSES) {
  const statuses = [{ node: 'lon-1', fence_valid: true, diagnosis, origins: [...origins, origin('http://web')] }];
  const recent = { services: [erring('shop'), erring('blog')] };
  const banners = problemsOf({ nodes: [], gone: [], pops: [], statuses, origins, recent });
  const ofShop = banners.filter(({ title }) => title !== 'Site blog returns errors');
  assert.deepEqual([banners.length, ofShop.length], [2, 1], JSON.stringify(banners));
  assert.match(ofShop[0].detail, /40.*5xx/);
}
