// Uses the start page of a server that requires authentication: with no API key, an invalid key, a signed link, and keys
// with limited permissions. Also revokes the first key while its page and a page opened by its link are connected.
// With a seventh argument, it saves screenshots under that prefix.
import { readFileSync, writeFileSync } from 'node:fs';
import { exposeStartPage, withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [url, accessFile, firstKey, nextKey, readerKey, meterKey, screenshots] = process.argv.slice(2);
await withPage(async page => {
  const browser = page.context().browser();
  const errors = [];
  const rate_limited = [];
  const layout = new LayoutChecker(twoViews(390, 800), screenshots);
  const collectErrors = page => {
    page.on('pageerror', error => errors.push(String(error)));
    page.on('response', response => {
      if (response.status() === 429) rate_limited.push(response.url());
    });
  };
  const waitForStatus = (page, text) => page.waitForFunction(text => $('status').textContent.includes(text), text);
  const waitForPicture = page => page.waitForFunction(() => picture.values && !editor.isMoving);
  const signIn = async (page, key) => {
    await page.fill('#api-key', key);
    await page.keyboard.press('Enter');
  };
  const raiseSelectedNode = async page => {
    await page.focus('#value-slider');
    await page.keyboard.press('ArrowUp');
  };
  const readSolution = page => page.evaluate(() => [...session.x]);
  const visibleControls = page =>
    page.evaluate(() =>
      [...document.querySelectorAll('[data-requires], #sign-in, #sign-out')]
        .filter(element => element.checkVisibility())
        .map(element => element.id || element.textContent),
    );
  const openInNewContext = async (url, key) => {
    const page = await (await browser.newContext()).newPage();
    await exposeStartPage(page.context());
    collectErrors(page);
    if (key) await page.addInitScript(key => sessionStorage.setItem('key', key), key);
    await page.goto(url);
    return page;
  };

  collectErrors(page);
  await page.goto(url);
  await waitForStatus(page, 'Authentication required');
  const signed_out_controls = await visibleControls(page);
  await layout.check(page, 'signed-out');
  await signIn(page, `${firstKey}x`);
  await waitForStatus(page, 'Invalid API key');
  await signIn(page, firstKey);
  await waitForStatus(page, 'proven');
  await waitForPicture(page);

  // Updates do not count against the key's request rate limit.
  await page.focus('#value-slider');
  const updates = await page.evaluate(async () => {
    const node = picture.selected;
    const before = session.x[node];
    for (let i = 0; i < 300; i++) await session.update('add', node, 0.1);
    return { moved: session.x[node] - before, requests: performance.getEntriesByType('resource').length };
  });
  const id = await page.evaluate(() => session.id);
  await page.reload();
  await waitForStatus(page, 'proven');
  await waitForPicture(page);
  const reloaded = await page.evaluate(
    id => ({ same_session: session.id === id, prompts_for_key: !$('sign-in').hidden }),
    id,
  );
  await layout.check(page, 'signed-in');

  // The shared link gives a guest without a key read access to this session only.
  await page.evaluate(() => {
    navigator.clipboard.writeText = async text => {
      window.copied = text;
    };
  });
  await page.click('#share');
  await page.waitForFunction(() => window.copied);
  const guestPage = await openInNewContext(await page.evaluate(() => window.copied));
  await waitForStatus(guestPage, 'proven');
  await waitForPicture(guestPage);
  await raiseSelectedNode(page);
  await waitForPicture(page);
  await guestPage.waitForFunction(
    expected => session.x.every((value, i) => value === expected[i]),
    await readSolution(page),
  );
  const shared = {
    controls: await visibleControls(guestPage),
    editable: await guestPage.evaluate(() => Boolean(editor.session)),
  };
  await layout.check(guestPage, 'guest');

  // Revoke the key. With another key, the page catches up with the updates that it has missed.
  const lines = readFileSync(accessFile, 'utf8').split('\n');
  writeFileSync(accessFile, lines.filter(line => !line.includes('"first"')).join('\n'));
  await waitForStatus(page, 'Invalid API key');
  await waitForStatus(guestPage, 'This link is no longer valid');
  const picture_visible = await page.evaluate(() => Boolean(picture.values) && $('picture').checkVisibility());
  const staleSolution = await readSolution(page);
  const headers = { authorization: `Bearer ${nextKey}`, 'content-type': 'application/json' };
  const body = JSON.stringify({ delta_costs: { indices: [3], values: [0.1] } });
  for (let i = 0; i < 3; i++) await fetch(`${url}api/v1/sessions/${id}/costs`, { method: 'POST', headers, body });
  await signIn(page, nextKey);
  await page.waitForFunction(stale => session.x[0] !== stale[0], staleSolution);
  await waitForPicture(page);
  await raiseSelectedNode(page);
  await waitForPicture(page);
  const { x } = await (await fetch(`${url}api/v1/sessions/${id}/solution?settled=1`, { headers })).json();
  const revoked = { picture_visible, x: await readSolution(page), server_x: x };

  // A key with only `read` displays the existing session but cannot update it.
  const readerPage = await openInNewContext(url, readerKey);
  await waitForStatus(readerPage, 'proven');
  await waitForPicture(readerPage);
  const same_session = (await readerPage.evaluate(() => session.id)) === id;
  const controls_before = await visibleControls(readerPage);
  await readerPage.click('#enable-editing');
  await raiseSelectedNode(readerPage);
  await waitForStatus(readerPage, 'Update failed');
  await readerPage.waitForFunction(() => access.deniedPermissions.has('change'));
  const reader = { same_session, controls_before, controls_after: await visibleControls(readerPage) };

  // A key with only `change` gets client code instead of the picture.
  const meterPage = await openInNewContext(`${url}#session=${id}`, meterKey);
  await waitForStatus(meterPage, 'No read permission');
  await meterPage.click('#tab-curl');
  const meter_snippet = await meterPage.textContent('#snippet');
  await layout.check(meterPage, 'meter');

  // A link to a named session has the internal ID in its URL, while the frames have the name.
  const post = async (path, body) => (await fetch(`${url}api/v1/${path}`, { method: 'POST', headers, body })).json();
  await post('sessions?session_id=grid&live=true', '{"matrix": [[2, 0], [0, 2]], "vector": [2, 4]}');
  await guestPage.goto((await post('sessions/grid/link')).url);
  await post('sessions/grid/costs', '{"delta_costs": {"indices": [0], "values": [4]}}');
  await guestPage.waitForFunction(() => picture.values?.join() === '3,2');
  const linked_name = await guestPage.textContent('#session-name');

  // Signing out reloads the page, whose state is exposed again only when it has loaded.
  await Promise.all([page.waitForEvent('load'), page.click('#sign-out')]);
  await waitForStatus(page, 'Authentication required');
  const key_after_sign_out = await page.evaluate(() => sessionStorage.getItem('key'));
  return {
    signed_out_controls,
    updates,
    reloaded,
    shared,
    revoked,
    reader,
    meter_snippet,
    linked_name,
    key_after_sign_out,
    rate_limited,
    violations: layout.violations,
    errors,
  };
});
