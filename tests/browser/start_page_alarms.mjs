// Follows the alarms of a session, opens their causes and goes back in time, on a server with a store and API keys.
// Usage: node tests/browser/start_page_alarms.mjs WEIR history|present [SCREENSHOT_PREFIX]
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startServer } from '../../clients/javascript/test/server.js';
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [binary, check, screenshots] = process.argv.slice(2);
process.env.TEST_SERVER = binary;

const MARKUP = '<img src=x onerror="throw 1">';

const directory = mkdtempSync(join(tmpdir(), 'weir-test-'));
const accessFile = join(directory, 'access.yaml');
const keyFlags = ['--name', 'operator', '--permissions', 'solve,change', '--add', accessFile];
const key = execFileSync(binary, ['key', ...keyFlags], { encoding: 'utf8', stdio: 'pipe' }).trim();
const server = await startServer(['--access', accessFile], { WEIR_STORE: join(directory, 'store') });

async function request(method, path, body) {
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
  const response = await fetch(`${server.url}/api/v1/sessions${path}`, { method, headers, body: JSON.stringify(body) });
  assert.ok(response.ok, await response.clone().text());
  return response.json();
}

/** Creates the session `grid`, in which two lines share the load of 100 equally. */
const createGrid = options =>
  request('POST', '', {
    labels: ['plant', 'town', 'farm'],
    vector: [0, 0, 0],
    ground: ['plant'],
    edges: {
      name: ['L1', MARKUP, 'spur'],
      from: ['plant', 'plant', 'town'],
      to: ['town', 'town', 'farm'],
      weight: [10, 10, 10],
      limit: [200, 80, 200],
    },
    inputs: [
      { name: 'homes', value: 80, b: { town: -1 } },
      { name: MARKUP, value: 20, b: { farm: -1 } },
    ],
    options: { session_id: 'grid', live: true, ...options },
  });

let sequence = 0;
const send = (...updates) => {
  const body = updates.map(update => ({ source_node: '<b>rtu</b>', sequence: ++sequence, ...update }));
  return request('POST', '/grid/costs', body);
};
const setL1 = weight => ({ edge_updates: [{ edge: 'L1', weight }] });

/** Returns the rows of a table, with only these columns. */
const readTable = (page, id, ...columns) =>
  page.$eval(
    `#${id}`,
    (table, columns) => {
      const headings = [...table.tHead.rows[0].cells].map(cell => cell.textContent);
      const textOf = (row, column) => row.cells[headings.indexOf(column)].firstChild?.textContent;
      return [...table.tBodies[0].rows].map(row => columns.map(column => textOf(row, column)));
    },
    columns,
  );

const alarmButton = (page, id) => page.locator(`#alarm-table [data-id="${id}"]`);

async function openGrid(page, url = `${server.url}/#session=grid`) {
  await page.goto(url);
  await page.waitForFunction(() => picture.flows);
}

/** Waits until the dialog shows `version`, and compares the flows that it draws. */
async function expectPast(page, version, flows) {
  const title = page.locator('#past-title', { hasText: new RegExp(`version ${version}\\b`) });
  await page.locator('#past:has(#past-state:visible)').filter({ has: title }).waitFor();
  assert.deepEqual(await page.evaluate(() => past.picture.flows.map(Math.round)), flows);
}

async function goTo(page, field, value) {
  await page.fill(field, value);
  await page.press(field, 'Enter');
}

const checks = {
  async history(page, layout, errors) {
    await createGrid({ history: '1h' });
    await openGrid(page);
    await send({ inputs: { homes: 100, [MARKUP]: 80 } });
    await alarmButton(page, 1).focus();

    // A new alarm does not take the focus, and a new node does not belong to the past.
    const mill = { add_nodes: ['mill'], add_edges: { name: ['L3'], from: ['town'], to: ['mill'], weight: [1] } };
    await send({ inputs: { homes: 20 } }, mill);
    await alarmButton(page, 2).waitFor();
    await page.waitForFunction(() => picture.flows?.length === 4);
    assert.deepEqual(await readTable(page, 'alarm-table', 'Output', 'Change', 'Value', 'Limits', 'Version', 'Source'), [
      [MARKUP, 'Within limits', '50', '±80', '2', '<b>rtu</b>'],
      [MARKUP, 'Violated', '90', '±80', '1', '<b>rtu</b>'],
    ]);
    await page.keyboard.press('Enter');

    await expectPast(page, 1, [90, 90, 80]);
    assert.deepEqual(await readTable(page, 'cause-table', 'Cause', 'Before', 'After', 'Contribution'), [
      [MARKUP, '20', '80', '+30'],
      ['homes', '80', '100', '+10'],
    ]);
    assert.deepEqual((await readTable(page, 'past-output-table', 'Output', 'State'))[0], [MARKUP, 'Violated']);
    assert.deepEqual((await readTable(page, 'past-input-table', 'Value')).flat().sort(), ['100', '80']);
    await layout.check(page, 'past', async () => {
      assert.ok(await page.$eval('#past', dialog => dialog.scrollWidth <= dialog.clientWidth));
    });

    await goTo(page, '#past-version', '0');
    await expectPast(page, 0, [50, 50, 20]);
    assert.equal(await page.isVisible('#causes'), false);

    // The field has the alarm's second, in a time zone other than UTC. Later updates may share that second.
    const { alarms } = await request('GET', '/grid/alarms');
    const end = new Date(alarms[0].time.replace(/(\.\d+)?Z$/, '.999Z'));
    await page.waitForFunction(end => Date.now() > end, Number(end));
    const { system_version, outputs } = await request('GET', `/grid/outputs?at=${end.toISOString()}`);
    await page.getByLabel('Go to this time').click();
    await expectPast(
      page,
      system_version,
      outputs.map(({ value }) => Math.round(value)),
    );

    await page.keyboard.press('Escape');
    assert.equal(await page.evaluate(() => document.activeElement.dataset.id), '1');
    await layout.check(page, 'alarms');
    assert.deepEqual(errors, []);

    // A state that the history lacks leaves nothing of the previous one.
    await page.click('#open-past');
    await page.locator('#past-state').waitFor();
    await goTo(page, '#past-version', '99');
    await page.locator('#past-message.error').waitFor();
    assert.equal(await page.isVisible('#past-state'), false);
    await page.click('#close-past');
    assert.equal(await page.isVisible('#past'), false);
    assert.deepEqual(
      errors.splice(0).map(error => error.split(' ')[0]),
      ['409'],
    );
  },

  async present(page, layout) {
    await createGrid();
    const firstList = page.waitForResponse(/\/alarms\?/);
    await openGrid(page);
    await firstList;
    assert.equal(await page.locator('#alarms:visible, #open-past:visible').count(), 0);

    // Each update raises an alarm, and the table skips to the latest.
    await send(...Array.from({ length: 61 }, (_, k) => setL1(k % 2 ? 10 : 0)));
    await alarmButton(page, 61).click();
    const ids = (await readTable(page, 'alarm-table', 'Alarm')).flat();
    assert.deepEqual(
      ids,
      Array.from({ length: 50 }, (_, k) => `#${61 - k}`),
    );
    await page.locator('#no-history').waitFor();
    await layout.check(page, 'no-history');

    // A signed link shows only the present, even of a session with a history.
    await request('PATCH', '/grid/options', { history: '1h' });
    const { url } = await request('POST', '/grid/link');
    await page.goto('about:blank');
    await openGrid(page, url);
    await page.locator('#swarm').waitFor();
    assert.equal(await page.locator('#alarms:visible, #open-past:visible').count(), 0);
  },
};

async function observe(page) {
  const errors = [];
  const layout = new LayoutChecker(twoViews(360, 800), screenshots);
  page.setDefaultTimeout(120_000);
  page.on('pageerror', error => errors.push(String(error)));
  page.on('response', response => response.status() >= 400 && errors.push(`${response.status()} ${response.url()}`));
  await page.addInitScript(key => location.protocol === 'http:' && sessionStorage.setItem('key', key), key);

  await checks[check](page, layout, errors);
  return { errors, violations: layout.violations, overflows: layout.overflows };
}

try {
  await withPage(observe, { timezoneId: 'Asia/Kolkata' });
} finally {
  await server.stop();
  rmSync(directory, { recursive: true, force: true });
}
