// Breaks the swarm of `weir simulate --ui` with the mouse and the keyboard, and saves its scenario in the directory of
// the second argument. With SCREENSHOTS=1, also writes pictures there.
import assert from 'node:assert/strict';
import { withPage } from './chromium.mjs';
import { LayoutChecker, fourViews } from './layout.mjs';

const [url, directory] = process.argv.slice(2);

await withPage(async page => {
  const errors = [];
  const layout = new LayoutChecker(fourViews(360, 800), process.env.SCREENSHOTS && `${directory}/simulator`);
  page.on('pageerror', error => errors.push(String(error)));
  page.setDefaultTimeout(60_000);
  await page.setViewportSize({ width: 1280, height: 800 });

  const scrubTo = seconds => page.locator('#scrubber').fill(String(1e6 * seconds));
  const card = name => page.locator('#stage .card', { has: page.locator(`b:text-is("${name}")`) });
  const owners = () => page.locator('#node-cards .owner b').allTextContents();
  const faults = () => page.locator('#fault-list span').allTextContents();
  const trace = async () => (await page.textContent('#command')).match(/[0-9a-f]{16}/)[0];

  /** Performs `action`, and waits for the run that it starts. */
  async function rerun(action) {
    await Promise.all([page.waitForResponse('**/run'), action()]);
    await page.waitForFunction(() => document.getElementById('run-status').textContent !== 'Running…');
  }

  /** Presses Tab until the element with this selector has the focus. */
  async function tabTo(selector, key = 'Tab') {
    for (let presses = 0; !(await page.$eval(selector, target => target === document.activeElement)); presses++) {
      assert.ok(presses < 60, `${selector} cannot be reached with the keyboard`);
      await page.keyboard.press(key);
    }
  }

  await rerun(() => page.goto(url));
  const initial = { trace: await trace(), yaml: await page.inputValue('#yaml') };
  await scrubTo(0.9);
  assert.deepEqual(await owners(), ['node-0']);
  assert.match(await card('node-1').textContent(), /signed v0\.\d+/);
  assert.ok(await page.locator('#stage .dot').count());
  const before = await page.innerText('#stage');

  // With the keyboard: play, pause, step, open a node, crash it, and remove the fault again.
  await tabTo('#play', 'Shift+Tab');
  await page.keyboard.press('Space');
  await page.waitForFunction(() => document.getElementById('scrubber').valueAsNumber > 0.9e6);
  await page.keyboard.press('Space');
  await tabTo('#step');
  await page.keyboard.press('Enter');
  assert.match(await page.textContent('#caption'), /→/);
  assert.equal(await page.locator('#stage .current').count(), 1);

  await scrubTo(0.99);
  await page.keyboard.press('ArrowRight');
  await tabTo('[data-node="node-0"]');
  await page.keyboard.press('Enter');
  assert.match(
    await page.innerText('#actor-stage'),
    /session[^]*failover supervisor[^]*solver worker[^]*verifier[^]*drift detector[^]*coordinator/,
  );
  assert.match(await page.innerText('#actor-messages'), /→/);

  await tabTo('#crash');
  await rerun(() => page.keyboard.press('Enter'));
  assert.match(await page.inputValue('#yaml'), /at: 1 s, kind: crash/);
  assert.match(await card('node-0').textContent(), /crashed/);
  await scrubTo(0.9);
  assert.equal(await page.innerText('#stage'), before);
  await scrubTo(1.9);
  assert.match((await owners()).join(), /^node-[123]$/);

  await tabTo('#fault-list button');
  await rerun(() => page.keyboard.press('Enter'));
  assert.deepEqual({ trace: await trace(), yaml: await page.inputValue('#yaml') }, initial);

  // With the mouse: every other kind of fault.
  async function attack(seconds, button, selections = {}) {
    await scrubTo(seconds);
    for (const [id, label] of Object.entries(selections)) await page.selectOption(`#${id}`, { label });
    await rerun(() => page.click(button));
    assert.equal(await page.textContent('#run-error'), '');
    await scrubTo(seconds + 0.25);
  }

  await attack(0.5, '#false_reports', { 'fault-duration': 'for 1 s', 'target-agent': 'agent-1' });
  assert.match(await card('agent-1').getAttribute('class'), /lying/);
  assert.match(await card('client').textContent(), /median −?\d\.\d{3}$/);
  await attack(0.6, '#node-lies', { 'target-node': 'node-3' });
  assert.match(await card('node-3').textContent(), /lied/);
  await attack(0.7, '#cost_storm', { 'storm-rate': '200/s' });
  assert.match(await card('storm').textContent(), /sending/);
  await attack(1, '#power_loss', { 'target-node': 'node-0' });
  await attack(2.5, '#cut', { 'target-node': 'node-2', 'target-peer': 'to node-3' });
  assert.equal(await page.locator('#stage .broken').count(), 1);
  await attack(3.6, '#freeze');
  assert.match(await card('node-2').textContent(), /paused/);
  await attack(4.7, '#store_down');
  assert.match(await card('store').textContent(), /down/);
  assert.equal((await faults()).length, 7);
  assert.match(await page.innerText('#verdicts'), /All invariants held/);

  const firstSeedTrace = await trace();
  await page.fill('#seed', '7');
  await rerun(() => page.keyboard.press('Enter'));
  assert.notEqual(await trace(), firstSeedTrace);
  const saved = { trace: await trace(), seed: '7' };
  const [download] = await Promise.all([page.waitForEvent('download'), page.click('#save')]);
  await download.saveAs(`${directory}/scenario.yaml`);

  await scrubTo(1.45);
  await card('node-1').click();
  await layout.check(page, 'attacked');

  // An error leaves the run on the page, and a majority of false reports is reported as a violation.
  await page.fill('#yaml', initial.yaml.replace('nodes: 4', 'nodes: 400'));
  await rerun(() => page.click('#run'));
  assert.match(await page.textContent('#run-error'), /`nodes` must be 1 to 16/);
  await page.fill(
    '#yaml',
    initial.yaml.replace('honest: 5', 'honest: 2\n      byzantine: 3').replace('rounds: 60', 'rounds: 3'),
  );
  await rerun(() => page.click('#run'));
  assert.match(await page.innerText('#overview'), /Invariant violated[^]*3 of 5 agents of grid lie/);

  await rerun(() => page.selectOption('#shipped', { label: 'no faults' }));
  assert.match(await page.textContent('#title'), /without faults/);
  assert.equal(await page.getAttribute('#cut', 'aria-disabled'), 'true');
  await layout.check(page, 'single');

  const problems = [...errors, ...layout.violations, ...layout.overflows];
  return { problems, saved, shipped: await page.locator('#shipped optgroup option').count() };
});
