// Lists named sessions on the start page and opens them. Follows one through updates, replacements (also by a system that
// is too large to follow in full) and its deletion. With a second argument, it saves screenshots under that prefix.
import assert from 'node:assert/strict';
import { withPage } from './chromium.mjs';
import { findViolations } from './layout.mjs';

const [url, screenshots] = process.argv.slice(2);

async function request(method, path, body) {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${url}api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert(response.ok, `${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

/** Returns a diffusion system on a grid with `columns` × `rows` unknowns. */
function plate(columns, rows) {
  const size = columns * rows;
  const data = { row_pointers: [0], col_indices: [], values: [] };
  for (let i = 0; i < size; i++) {
    const stencil = [i - columns, i % columns ? i - 1 : -1, i, (i + 1) % columns ? i + 1 : -1, i + columns];
    for (const j of stencil.filter(j => j >= 0 && j < size)) {
      data.col_indices.push(j);
      data.values.push(i === j ? 4.5 : -1);
    }
    data.row_pointers.push(data.values.length);
  }
  return { matrix: { rows: size, cols: size, format: 'csr', data }, vector: Array(size).fill(1) };
}

const create = (session_id, options, system = plate(3, 2)) =>
  request('POST', 'sessions', { ...system, session_id, options });

await withPage(async page => {
  const errors = [];
  const deletions = [];
  page.on('pageerror', error => errors.push(String(error)));
  page.on('request', request => {
    if (request.method() === 'DELETE') deletions.push(request.url());
  });
  const waitForStatus = text => page.waitForFunction(text => $('status').textContent.includes(text), text);
  const screenshot = async name => {
    if (screenshots) await page.screenshot({ path: `${screenshots}-${name}.png`, fullPage: true });
  };
  const listed = () => page.locator('#session-list a').allTextContents();
  const open = async name => {
    await page.fill('#open-name', name);
    await page.keyboard.press('Enter');
  };
  /** Waits until every drawn value equals the server's. Returns the numbers of unknowns and of followed entries. */
  const compare = async name => {
    const { x } = await request('GET', `sessions/${name}/solution?settled=1`);
    await page.waitForFunction(
      json => {
        const x = JSON.parse(json);
        return (
          picture.unknowns === x.length && picture.values?.every((value, node) => value === x[picture.indexOf(node)])
        );
      },
      JSON.stringify(x),
      { polling: 50 },
    );
    await page.waitForFunction(() => /^(Solved|Re-solved)/.test($('status').textContent));
    return page.evaluate(() => [picture.unknowns, session.follow === 'all' ? 'all' : session.follow.length]);
  };
  const addLoad = index =>
    request('POST', 'sessions/grid.v2/costs', { delta_costs: { indices: [index], values: [3] } });

  const { internal_id } = await create('grid.v2', { persistent: true }, plate(12, 10));
  for (let i = 1; i <= 9; i++) await create(`meter-${i}`, { live: true });
  await page.goto(`${url}#session=grid.v2`);
  const opened = await compare('grid.v2');
  const snippets = [];
  for (const language of ['python', 'curl', 'javascript']) {
    await page.click(`#tab-${language}`);
    snippets.push(await page.textContent('#snippet'));
  }
  await page.waitForSelector('#next-page');
  const list = { first: await listed(), description: await page.textContent('#session-list span') };
  await screenshot('list');
  const violations = await findViolations(page);
  await page.click('#next-page');
  await page.waitForSelector('#previous-page');
  list.second = await listed();
  await page.click('text=meter-9');
  await compare('meter-9');
  await open('grid.v2');
  await addLoad(50);
  await compare('grid.v2');

  // A replacement discards the page's edits, because undoing them would change the new system.
  await page.click('#enable-editing');
  await page.focus('#value-slider');
  await page.keyboard.press('ArrowUp');
  await page.waitForFunction(() => editor.bDeltas.size && !editor.isMoving);
  const replaced = [];
  for (const [columns, rows] of [
    [16, 12],
    [110, 100],
    [5, 4],
  ]) {
    await request('PUT', 'sessions/grid.v2/system', plate(columns, rows));
    await compare('grid.v2');
    await addLoad((columns * rows) >> 1);
    replaced.push(await compare('grid.v2'));
    await screenshot(`replaced-${columns}`);
  }
  const editor_after = await page.evaluate(() => ({ enabled: Boolean(editor.session), edits: editor.bDeltas.size }));

  // The page deletes a session only after a confirmation.
  await page.click('#previous-page');
  page.once('dialog', dialog => dialog.dismiss());
  await page.click('[aria-label="Delete session grid.v2"]');
  const deletions_before = deletions.length;
  page.once('dialog', dialog => dialog.accept());
  await page.click('[aria-label="Delete session grid.v2"]');
  const shows_x = [];
  const expectNoSolution = async status => {
    await waitForStatus(status);
    shows_x.push(await page.evaluate(() => $('picture').checkVisibility() || $('value').checkVisibility()));
  };
  await expectNoSolution('Session ended');
  await screenshot('ended');
  await open('grid.v2');
  await expectNoSolution('Session not found');
  await create('grid.v2', { live: true });
  await open('grid.v2');
  await compare('grid.v2');
  const is_recreated_editable = await page.evaluate(() => Boolean(editor.session));

  // A session ends while the page is disconnected, and a read returns 409 `session-ended`.
  const creator = await fetch(`${url}api/v1/solve-stream?session_id=brief&live=true&linger_ms=1`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(plate(2, 2)),
  });
  await open('brief');
  await compare('brief');
  await creator.body.cancel();
  await page.evaluate(() => session.close());
  for (let polls = 0; (await request('GET', 'sessions/brief')).state !== 'ended'; polls++) assert(polls < 5000);
  await page.evaluate(() => reportErrors(refreshErrorBound));
  await expectNoSolution('Session ended');
  await page.reload();
  await expectNoSolution('Session ended');

  // The solution of a session that is not live stays valid after its end.
  await create('once', {});
  await request('GET', 'sessions/once/solution?settled=1');
  await open('once');
  await compare('once');
  await screenshot('finished');
  return {
    opened,
    snippets,
    list,
    replaced,
    editor_after,
    deletions_before,
    shows_x,
    is_recreated_editable,
    deletes_by_internal_id: deletions.map(url => url.endsWith(internal_id)),
    violations,
    errors,
  };
});
