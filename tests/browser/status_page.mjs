// Uses the status page of a server that requires authentication: without a key, with keys that lack a permission, and
// with one that has both. Then simulates an outage and a failing cluster. Checks accessibility and overflow on the way.
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [url, operatorKey, monitorKey, readerKey] = process.argv.slice(2);
const headers = { authorization: `Bearer ${operatorKey}`, 'content-type': 'application/json' };
const body = '{"matrix": [[2, 0], [0, 2]], "vector": [2, 4]}';
await fetch(`${url}api/v1/sessions?session_id=grid&live=true`, { method: 'POST', headers, body });
// Streaming a solve gives the first operation a latency. It has ended, so it is listed last despite its name.
await (await fetch(`${url}api/v1/solve-stream?session_id=a-solve`, { method: 'POST', headers, body })).text();

await withPage(async page => {
  const errors = [];
  const external_requests = [];
  const layout = new LayoutChecker(twoViews(360, 800));
  const visible = {};
  page.on('pageerror', error => errors.push(String(error)));
  page.on('request', request => request.url().startsWith(url) || external_requests.push(request.url()));
  const waitForText = (selector, hasText) => page.locator(selector, { hasText }).waitFor();
  const signIn = async key => {
    await page.fill('#api-key', key);
    await page.keyboard.press('Enter');
  };
  const visibleParts = () =>
    page.$$eval('#stale-notice, #sign-in, section, #session-table', elements =>
      elements.filter(element => element.checkVisibility()).map(element => element.id),
    );
  const readTable = id =>
    page.$eval(id, table =>
      [...table.tBodies[0].rows].map(row =>
        Object.fromEntries(
          [...row.cells].map((cell, i) => [table.rows[0].cells[i].textContent, cell.textContent.trim()]),
        ),
      ),
    );

  await page.goto(`${url}status`);
  await waitForText('#status', 'Authentication required');
  visible.signed_out = await visibleParts();
  await layout.check(page, 'signed-out');
  await signIn(`${operatorKey}x`);
  await waitForText('#status', 'Invalid API key');

  await signIn(readerKey);
  await waitForText('#status', 'No metrics permission');
  await waitForText('#session-table', 'grid');
  visible.reader = await visibleParts();

  await signIn(monitorKey);
  await waitForText('#status', 'Server healthy');
  await waitForText('#session-note', 'cannot list sessions');
  visible.monitor = await visibleParts();

  await page.click('#sign-out');
  await signIn(operatorKey);
  await waitForText('#session-table', 'grid');
  await waitForText('#status', 'Server healthy');
  visible.operator = await visibleParts();
  const nodes = await page.$$eval('.node', cards =>
    cards.map(card => ({
      Status: card.querySelector('.state').textContent,
      ...Object.fromEntries(
        [...card.querySelectorAll('dt')].map(term => [term.textContent, term.nextSibling.textContent]),
      ),
    })),
  );
  const latencies = await readTable('#latency-table');
  const sessions = await readTable('#session-table');
  await layout.check(page, 'healthy');

  await page.context().setOffline(true);
  await waitForText('#status', 'Server unreachable');
  visible.unreachable = await visibleParts();
  await page.context().setOffline(false);
  await waitForText('#status', 'Server healthy');
  visible.recovered = await visibleParts();

  const cluster = await (await fetch(`${url}api/v1/cluster`, { headers })).json();
  const hostile = `<img src=x>${'W'.repeat(200)}`;
  const [self] = cluster.nodes;
  Object.assign(self, { address: '10.0.0.1:3000', name: hostile });
  self.report.alerts.push({
    name: 'store_failing',
    severity: 'critical',
    summary: hostile,
    description: hostile,
    hint: hostile,
    occurrences: 7,
    since: '2026-01-01T00:00:00Z',
  });
  cluster.nodes.push({ address: '10.0.0.2:3000', name: 'weir-2', is_self: false });
  Object.assign(cluster, { validators: [{ name: hostile, public_key: 'ab'.repeat(32) }], quorum: 1 });
  await page.route('**/api/v1/cluster', route => route.fulfill({ json: cluster }));
  await waitForText('#node-list', 'Unreachable');
  const troubled = { verdict: await page.textContent('#status'), injected_elements: await page.locator('img').count() };
  await layout.check(page, 'troubled');

  // The start page uses the same key, and links back.
  await page.click('#session-table a');
  await waitForText('#status', 'proven');
  const linked_session = await page.textContent('#session-name');
  await page.click('nav >> text=Status');
  await waitForText('#session-table', 'grid');
  return {
    visible,
    nodes,
    latencies,
    sessions,
    troubled,
    linked_session,
    errors,
    external_requests,
    violations: layout.violations,
    overflows: layout.overflows,
  };
});
