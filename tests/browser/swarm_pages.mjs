// Watches the session's page and the status page while the example of the meters runs on a cluster, and kills the owner.
// Reads only what the pages display. With an argument, it saves screenshots under that prefix.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { startCluster } from '../../clients/javascript/test/server.js';
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [binary, screenshots] = process.argv.slice(2);
process.env.TEST_SERVER = binary;

const cluster = await startCluster();
const flags = ['--seconds', '300', '--fault-after', '1', '--certified', ...cluster.nodes.map(node => node.url)];
const example = spawn('node', ['clients/javascript/examples/meters.js', ...flags], {
  stdio: ['ignore', 'pipe', 'inherit'],
});
await once(example.stdout, 'data');

async function observe(page) {
  const errors = [];
  const layout = new LayoutChecker(twoViews(360, 800), screenshots);
  page.on('pageerror', error => errors.push(String(error)));

  const waitForText = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const fact = term => page.locator('#facts div', { hasText: new RegExp(`^${term}`) }).locator('dd');

  // The pages must come from a node that survives.
  const { owner } = await (await fetch(`${cluster.nodes[0].url}/api/v1/sessions/meters`)).json();
  const doomed = cluster.nodes.find(node => node.url === owner);
  const { url } = cluster.nodes.find(node => node !== doomed);

  await page.goto(`${url}/#session=meters`);
  await fact('Owner').filter({ hasText: doomed.name }).waitFor();
  await waitForText('#agent-table', 'expired');
  process.kill(doomed.pid, 'SIGKILL');
  await fact('Owner')
    .filter({ hasText: `took over from ${doomed.name}` })
    .waitFor();
  await fact('Certificate').filter({ hasText: 'of epoch' }).waitFor();

  await page.locator('#agent-table tr', { hasText: 'Active' }).nth(2).waitFor();
  const agents = await page.$eval('#agent-table tbody', body =>
    [...body.rows].map(row => `${row.cells[0].textContent}: ${row.cells[1].textContent}`),
  );
  const session = {
    agents,
    owner: await fact('Owner').evaluate(owner => owner.firstChild.textContent),
    certificate: await fact('Certificate').locator('.state').textContent(),
    events: await page.locator('#event-list span').allTextContents(),
    snippet: await page.textContent('#snippet'),
  };
  await layout.check(page, 'session');

  await page.goto(`${url}/status`);
  await waitForText('.node.departed', 'taken over');
  await waitForText('.node .owned', 'meters');
  const status = {
    nodes: await page.locator('.node h3').allTextContents(),
    departed: await page.textContent('.node.departed h3'),
    owner: await page.textContent('.node:has(.owned a) h3'),
    takeovers: await page.locator('#takeover-list span').allTextContents(),
  };
  await layout.check(page, 'status');

  const { violations, overflows } = layout;
  return { killed: doomed.name, session, status, errors, violations, overflows };
}

try {
  await withPage(observe);
} finally {
  example.kill('SIGKILL');
  await cluster.stop();
}
