// One node serves the page, and this script answers for a mesh of 300 PoPs with about 50 nodes each.

import assert from 'node:assert/strict';
import { administer, button, card, given, visit, withPage } from './browser.js';

const CITIES = 'ams atl bom cpt dxb fra gru hkg iad jnb lax lon mad mia nrt ord par scl sea sin syd yyz'.split(' ');
const MARKUP = '<img src=x>';

const [real] = (await administer('GET', 'mesh')).nodes;
const status = await administer('GET', 'status');

const idOf = ({ region, pop }) => `${region}/${pop}`;
const pops = Array.from({ length: 300 }, (_, at) => ({
  region: `r${String(Math.floor((13 * at) / 300)).padStart(2, '0')}`,
  pop: `${CITIES[at % CITIES.length]}${at}`,
  ...{ alive: 50, suspect: 0, dead: 0, left: 0, health: 'healthy', cpu_permille: 120 },
}));
const own = pops[30];
const wounded = Object.assign(pops[100], { alive: 48, dead: 2 });
const wide = Object.assign(pops[150], { alive: 130 });
const draining = Object.assign(pops[200], { health: 'draining' });
const silent = Object.assign(pops[250], { pop: MARKUP, health: null, cpu_permille: null });
const down = Object.assign(pops[299], { pop: 'nowhere', alive: 0, dead: 50, health: null, cpu_permille: null });
pops.sort((a, b) => (idOf(a) < idOf(b) ? -1 : 1));

const nodes = pops.flatMap(({ region, pop, alive, dead }) =>
  Array.from({ length: alive + dead }, (_, at) => {
    const node = `${pop}-${String(at).padStart(3, '0')}`;
    return { node, id: node, region, pop, state: at < dead ? 'dead' : 'alive' };
  }),
);
const namesOf = (some) => some.map(({ node }) => node);
const live = nodes.filter(({ state }) => state === 'alive');
const dead = nodes.filter(({ state }) => state === 'dead');
const late = live.findLast(({ pop }) => pop === wide.pop);

function withReport(node) {
  if (node.state === 'dead') return { ...real, ...node, report: null, error: 'it is dead' };
  const own = { ...real.report.status, node: node.node, origins: [], diagnosis: [], mesh: { open: false } };
  return { ...real, ...node, report: { ...real.report, status: own } };
}

/** A cursor has characters that a URL must encode. */
const cursorOf = (node) => `${idOf(node)}&+ #${node.node}`;
let pageSizeMax = 0;

function meshPage({ pop, limit = Infinity, after }) {
  const chosen = nodes.filter((node) => !pop || idOf(node) === pop);
  const rest = chosen.slice(chosen.findIndex((node) => cursorOf(node) === after) + 1);
  const page = rest.slice(0, Number(limit));
  pageSizeMax = Math.max(pageSizeMax, page.length);
  // So many reports would stall the browser, and hide the cause of the failure.
  if (page.length > 1000) return { nodes: [], pops };
  return { nodes: page.map(withReport), pops, next: page.length < rest.length ? cursorOf(page.at(-1)) : undefined };
}

const receipt = {
  id: 'r01/0/1',
  applied: live.filter((node) => node !== late).map(({ node }) => ({ node, after_ms: 12 })),
  missing: [late.node],
  dead: namesOf(dead),
  pops: pops.map(({ region, pop, alive }) => {
    const missing = pop === late.pop ? [late.node] : [];
    const itsDead = namesOf(dead.filter((node) => node.pop === pop));
    return { region, pop, applied: alive - missing.length, after_ms: alive ? 12 : null, missing, dead: itsDead };
  }),
};
const analytics = await administer('GET', 'analytics?last=1m');
const counts = { alive: live.length, suspect: 0, dead: dead.length, left: 0 };

const ANSWERS = {
  status: () => ({ ...status, region: own.region, pop: own.pop, mesh: counts }),
  mesh: meshPage,
  analytics: () => ({ ...analytics, coverage: { ...analytics.coverage, from_replicas: namesOf(dead) } }),
  [`purge/${encodeURIComponent(receipt.id)}`]: () => receipt,
  doctor: () => ({
    nodes: nodes.map((node) => ({ ...node, examined: true })),
    findings: nodes.map(({ node }) => ({ severity: 'warning', problem: `${node} is slow`, nodes: [node] })),
  }),
};

async function answerForTheMesh(page) {
  for (const [path, answer] of Object.entries(ANSWERS)) {
    const parametersOf = (route) => Object.fromEntries(new URL(route.request().url()).searchParams);
    await page.route(
      (url) => url.pathname === `/v1/${path}`,
      (route) => route.fulfill({ json: answer(parametersOf(route)) }),
    );
  }
  await page.reload();
}

async function expectSmall(page) {
  assert.ok(pageSizeMax <= 100, `a poll asked ${pageSizeMax} nodes`);
  const elements = await page.locator('main *').count();
  assert.ok(elements < 5000, `the page has ${elements} elements`);
}

async function overviewShowsAllPops(page) {
  await page
    .getByText(/No problems are reported|What to do/)
    .first()
    .waitFor();
  await expectSmall(page);
  const table = card(page, 'PoPs');
  await table.getByText('15,028 of 15,080 nodes up').waitFor();
  await table.locator('tbody tr').first().getByText('down').waitFor();
  await table.locator('.map .bad').getByText(down.pop, { exact: true }).waitFor();

  await page.getByRole('button', { name: /^Show all/ }).click();
  assert.deepEqual(await card(page, 'Problems').getByRole('link').allInnerTexts(), [
    `PoP ${idOf(down)} is down.`,
    `PoP ${idOf(wounded)} has 2 dead nodes.`,
    `PoP ${idOf(silent)} sends no report.`,
    `A drain is set on PoP ${draining.pop}.`,
  ]);

  await table.getByRole('searchbox').fill(wounded.pop);
  await table.locator('tbody tr').nth(1).waitFor({ state: 'detached' });
  await table.getByRole('link', { name: '48 of 50 up' }).click();
  await button(card(page, idOf(wounded)), `Remove ${wounded.pop}-001`).waitFor();
}

async function networkShowsOnePageOfNodes(page) {
  await visit(page, 'Network');
  await button(card(page, idOf(own)), `Drain PoP ${own.pop}`).click();
  await page.getByText('That leaves up to 14,928 nodes').waitFor();
  await button(page, 'Cancel').click();
  assert.equal(await page.getByText('No longer in the mesh').count(), 0);

  await page.getByRole('combobox', { name: 'PoP' }).selectOption(idOf(wide));
  const nodesOfWide = card(page, idOf(wide));
  await nodesOfWide.getByText(`${wide.pop}-000`, { exact: true }).waitFor();
  assert.equal(await button(page, `Drain PoP ${wide.pop}`).count(), 0, 'it would drain only this page');
  await expectSmall(page);
  await page.getByRole('link', { name: 'Next nodes' }).click();
  await nodesOfWide.getByText(`${wide.pop}-129`, { exact: true }).waitFor();
  assert.equal(await page.getByRole('link', { name: 'Next nodes' }).count(), 0);

  await visit(page, 'Certificates');
  await page.getByRole('combobox', { name: 'PoP' }).selectOption(idOf(down));
  await card(page, 'Tickets').getByText(`${down.pop}-000`).waitFor();
}

async function receiptShowsPops(page) {
  await page.goto(`${given.admin}/#/purges?id=${receipt.id}`);
  const shown = card(page, 'Receipt');
  await shown.getByText('15,027 of 15,080 nodes').waitFor();
  await shown.locator('tbody tr').first().getByText(late.node).waitFor();
  await shown.locator('.map .warn').getByText(wide.pop, { exact: true }).waitFor();
  await expectSmall(page);
}

await withPage(async (page) => {
  await answerForTheMesh(page);
  await overviewShowsAllPops(page);
  await networkShowsOnePageOfNodes(page);
  await receiptShowsPops(page);

  await visit(page, 'Doctor');
  await card(page, 'Findings').getByText('15,080 warnings').waitFor();
  await expectSmall(page);
});
