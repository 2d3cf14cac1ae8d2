// Watches and edits sessions that have inputs. With a second argument, it saves screenshots under that prefix.
import { connect } from '../../clients/javascript/src/index.js';
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [url, screenshots] = process.argv.slice(2);
const server = connect(url);

const MARKUP = '<img src=x onerror="throw 1">';
const METERS = Array.from({ length: 13 }, (_, k) => `meter ${String(k).padStart(2, '0')}`);

// The town draws 4 and the farm 2. `bypass` is in service only if its breaker is closed.
const grid = await server.network({
  labels: ['plant', 'town', 'farm'],
  b: [0, -1, -2],
  ground: 'plant',
  edges: [
    { name: 'main', from: 'plant', to: 'town', weight: 1, limit: 7 },
    { name: 'spur', from: 'town', to: 'farm', weight: 1, limit: 7 },
    { name: 'bypass', from: 'plant', to: 'farm', weight: 2, limit: 7 },
  ],
  inputs: [
    { name: MARKUP, value: 3, b: { town: -1 }, minReporters: 3 },
    { name: 'breaker', value: 0, edges: ['bypass'] },
    ...METERS.map(name => ({ name, b: { farm: -1 }, minReporters: 2 })),
  ],
});

const readTable = page =>
  page.$eval('#doubtful-table tbody', body => [...body.rows].map(row => [...row.cells].map(cell => cell.textContent)));

const waitForFlows = (page, expected) =>
  page.waitForFunction(
    expected => picture.flows?.every((flow, edge) => Math.abs(flow - expected[edge]) < 1e-6),
    expected,
  );

/** Returns the table before and after the first report, and waits until it disappears. */
async function observeTable(page, layout) {
  await page.locator('#doubtful-table tbody tr').first().waitFor();
  const withoutAgents = {
    rows: await readTable(page),
    note: await page.textContent('#doubtful-note'),
    showsAgents: await page.isVisible('#agents'),
  };

  await grid.removeInputs(METERS.slice(2));
  await grid.reportInputs('<b>north</b>', { [MARKUP]: 3, [METERS[0]]: 0 });
  await page.locator('#doubtful-table tr', { hasText: METERS[0] }).filter({ hasText: 'north' }).waitFor();
  const [reported] = await readTable(page);
  await layout.check(page, 'inputs');

  await grid.removeInputs(METERS[1]);
  for (const agent of ['south', 'west']) await grid.reportInputs(agent, { [MARKUP]: 3, [METERS[0]]: 0 });
  await page.locator('#doubtful').waitFor({ state: 'hidden' });
  return { withoutAgents, reported };
}

/** Edits the network, undoes that, and returns what the edits have left of the own values. */
async function observeEdits(page) {
  await page.click('#enable-editing');
  await page.fill('#node', 'farm');
  const button = page.locator('#edges [data-edge="2"]');
  const opened = { isDisabled: await button.isDisabled(), label: await button.getAttribute('aria-label') };

  await grid.setInputs({ breaker: 0.5 });
  await waitForFlows(page, [10 / 3, -2 / 3, 8 / 3]);
  await button.click();
  await waitForFlows(page, [6, 2, 0]);
  await page.evaluate(() => editor.moveNode(1, -10));
  const movedTo = await page.evaluate(() => session.x[1]);

  await page.evaluate(() => editor.undo());
  await waitForFlows(page, [10 / 3, -2 / 3, 8 / 3]);
  const { edges, b } = await grid.readNetwork();
  return { opened, movedTo, weight: edges[2].weight, b: b[1] };
}

/** Returns the number of buttons that disconnect the first node of a matrix, with these inputs. */
async function countEdgeButtons(page, inputs) {
  const A = [
    [3, -1, -1],
    [-1, 3, -1],
    [-1, -1, 3],
  ];
  const system = await server.live(A, [1, 1, 1], { inputs });
  await page.goto(`${url}#session=${system.name}`);
  await page.waitForFunction(id => session?.id === id && picture.values, system.id);
  await page.click('#enable-editing');
  return page.locator('#edges button').count();
}

await withPage(async page => {
  const errors = [];
  const layout = new LayoutChecker(twoViews(360, 800), screenshots);
  page.on('pageerror', error => errors.push(String(error)));

  await page.goto(`${url}#session=${grid.name}`);
  await waitForFlows(page, [6, 2, 0]);
  const disconnected = await page.evaluate(() => picture.edges.map((_, edge) => picture.isDisconnected(edge)));
  const table = await observeTable(page, layout);
  const edits = await observeEdits(page);

  const edgeButtons = [
    await countEdgeButtons(page, [{ name: 'load', b: { 0: 1 } }]),
    await countEdgeButtons(page, [{ name: 'leak', matrix: { rows: [0], cols: [0], values: [1] } }]),
  ];

  const { violations, overflows } = layout;
  return { disconnected, ...table, ...edits, edgeButtons, errors, violations, overflows };
});
