// Checks what a first visit to the start page shows. The second argument names the check.
import assert from 'node:assert/strict';
import { withPage } from './chromium.mjs';

const [url, check] = process.argv.slice(2);
const PHONE = { width: 390, height: 844 };
const LAPTOP = { width: 1280, height: 800 };

async function assertOnScreen(page, ...selectors) {
  const screen = page.viewportSize();
  for (const selector of selectors) {
    const { x, y, width, height } = await page.locator(selector).boundingBox();
    const isInside = y > -1 && x + width <= screen.width && y + height < screen.height + 1;
    assert(height && isInside, `${selector} is on a screen of width ${screen.width}`);
  }
}

async function firstScreen(page) {
  await page.goto(url);
  await page.waitForFunction(() => picture.values);
  await page.dispatchEvent('#tab-python', 'click');
  assert.match(
    await page.textContent('#snippet'),
    /open\("ieee118-\w+"\)\nsystem.add\("bus59".*\nprint\(system.entries\("bus59"\)\)/,
  );
  assert.match(await page.textContent('#value'), / rad$/);
  const lines = await page.locator('.edge').allTextContents();
  assert.equal(new Set(lines).size, lines.length, 'parallel lines have distinct buttons');
  for (const screen of [PHONE, LAPTOP]) {
    await page.setViewportSize(screen);
    await assertOnScreen(page, 'header > p', 'nav a:last-child', '#intro', '#screen', '#picture');
  }
}

async function selectedOutage(page) {
  await page.goto(url);
  await page.click('#screen');
  await page.click('#outages button');
  await page.waitForSelector('#back');
  await assertOnScreen(page, '#outage', '#picture', '#outages [aria-pressed=true]');
}

async function loading(page) {
  /** Returns the next request that matches `pattern`, which waits until it is continued or aborted. */
  const holdRequest = pattern => new Promise(resolve => page.route(pattern, resolve, { times: 1 }));
  await page.goto(`${url}#plate`);
  await page.waitForFunction(() => picture.values);
  const requests = [holdRequest('**/examples/*'), holdRequest('**/picture')];
  await page.click('[href="#ieee118"]');
  for await (const request of requests) {
    assert.equal(await page.evaluate(() => picture.unknowns), null, 'the previous example is gone');
    assert.match(await page.textContent('#intro'), /^A live power grid/);
    await assertOnScreen(page, '#loading');
    await request.continue();
  }
  await page.waitForFunction(() => picture.values);
  assert(await page.isHidden('#loading'), 'the picture replaces the message');

  await page.route('**/examples/*', request => request.abort());
  await page.click('[href="#europe"]');
  await page.waitForSelector('#status.error');
  assert(await page.isHidden('#loading'), 'an error replaces the message');
}

async function demo(page) {
  const waitForUpdates = () => page.waitForFunction(() => session?.sentUpdates > 5 && session.settledVersion > 5);
  const waitForStop = () => page.waitForFunction(() => picture.values && !isDemoEnabled && !editor.isMoving);
  const sentUpdates = () => page.evaluate(() => session.sentUpdates);
  const assertStill = async (expected, message) => {
    await waitForStop();
    await page.clock.runFor(500);
    assert.equal(await sentUpdates(), expected, message);
  };
  const readLoads = () => page.evaluate(async () => [...(await session.system.readNetwork()).b]);
  await page.clock.install();
  await page.goto(url);
  await assertStill(0, 'reduced motion disables the demo');
  const initial = await readLoads();
  const changedLoads = async () => {
    await waitForStop();
    const loads = await readLoads();
    return [...loads.keys()].filter(node => Math.abs(loads[node] - initial[node]) > 1e-9);
  };

  await page.emulateMedia({ reducedMotion: 'no-preference' });
  await page.goto(`${url}#session=${await page.evaluate(() => session.id)}`);
  await page.reload();
  await assertStill(0, 'a session in the URL has no demo');

  await page.goto(url);
  await waitForUpdates();
  await page.clock.fastForward(20_000);
  assert.deepEqual(await changedLoads(), [], 'the demo ends by undoing its updates');

  await page.reload();
  await waitForUpdates();
  await page.click('#screen');
  assert.equal(await page.evaluate(() => isDemoEnabled), false);
  assert.deepEqual(await changedLoads(), [], 'the first action undoes the updates');
  await assertStill(await sentUpdates(), 'the first action stops the demo');
  await page.waitForSelector('#outages button');
  assert(await page.isHidden('#screening-stale'), 'the screening sees the original loads');
  await page.reload();
  await assertStill(0, 'a session that the user has taken over has no demo');

  await page.evaluate(() => sessionStorage.clear());
  await page.reload();
  await waitForUpdates();
  await page.evaluate(() => {
    $('intro').click();
    editor.moveNode(29, 0.5);
  });
  assert.deepEqual(await changedLoads(), [29], 'an edit that overlaps the undo is applied');
}

const checks = { firstScreen, selectedOutage, loading, demo };
await withPage(
  async page => {
    const errors = [];
    page.on('pageerror', error => errors.push(String(error)));
    await checks[check](page);
    return { errors };
  },
  { viewport: PHONE, isMobile: true },
);
