// Takes the start page's session through an eviction, a reload and a server restart, which the test performs when this
// script prints `ready`. Then uploads a system, and views, edits and deletes a session opened by another client.
import { withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  const errors = [];
  page.on('pageerror', error => errors.push(String(error)));
  // An evicted session has not ended: the page reconnects and can still send updates.
  const eviction = {
    type: 'end',
    reason: 'evicted',
    sequence: 0,
    system_version: 0,
    timestamp: new Date().toISOString(),
  };
  await page.route(/\/stream(\?|$)/, route => route.fulfill({ body: `${JSON.stringify(eviction)}\n` }), { times: 1 });
  await page.goto(url);
  const waitForStatus = text => page.waitForFunction(text => $('status').textContent.includes(text), text);
  const waitForPicture = () => page.waitForFunction(() => picture.values && !editor.isMoving);
  const raiseSelectedNode = async () => {
    await waitForPicture();
    await page.focus('#value-slider');
    const before = await page.evaluate(() => session.x[picture.selected]);
    await page.keyboard.press('ArrowUp');
    await page.waitForFunction(before => !editor.isMoving && session.x[picture.selected] > before, before);
    return page.evaluate(() => ({ id: session.id, x: session.x[picture.selected], deltas: [...editor.bDeltas] }));
  };

  await page.waitForFunction(() => editor.session);
  const edited = await raiseSelectedNode();
  await page.reload();
  await page.waitForFunction(() => editor.session);
  await waitForPicture();
  const [[editedIndex]] = edited.deltas;
  const reloaded = await page.evaluate(
    index => ({ id: session.id, x: session.x[index], deltas: [...editor.bDeltas] }),
    editedIndex,
  );
  const sessions_after_reload = (await (await fetch(`${url}api/v1/status`)).json()).sessions.length;

  process.stdout.write('ready\n');
  await waitForStatus('Server unreachable');
  await page.waitForFunction(() => /^(Solved|Re-solved)/.test($('status').textContent));
  const restarted = await raiseSelectedNode();

  await page.click('summary');
  await page.fill('#json', '{"matrix": [[2, -1, 0], [-1, 2, -1], [0, -1, 2]], "vector": [1, 2, 3]}');
  await page.click('#upload-form button');
  await page.waitForFunction(() => location.hash === `#session=${session?.id}`);
  await waitForPicture();
  const uploaded = await page.evaluate(() => ({ x: [...session.x], editable: Boolean(editor.session) }));
  await page.fill('#json', '{"matrix": [[2]], "vector": ["one"]}');
  await page.click('#upload-form button');
  await page.waitForFunction(() => $('upload-message').textContent !== '');
  const upload_error = await page.textContent('#upload-message');

  const body = JSON.stringify({
    matrix: [
      [4, 0],
      [0, 4],
    ],
    vector: [4, 8],
    options: { live: true },
  });
  const headers = { 'content-type': 'application/json' };
  const { session_id: otherId } = await (
    await fetch(`${url}api/v1/sessions`, { method: 'POST', headers, body })
  ).json();
  await page.goto(`${url}#session=${otherId}`);
  await page.waitForFunction(id => session?.id === id && session.hasSolution, otherId);
  await waitForPicture();
  const other_viewed = await page.evaluate(() => ({
    x: [...session.x],
    kind: picture.kind,
    editable: Boolean(editor.session),
  }));
  await page.click('#enable-editing');
  const other_edited = await raiseSelectedNode();
  await fetch(`${url}api/v1/sessions/${otherId}`, { method: 'DELETE' });
  await waitForStatus('Session ended');
  return {
    edited,
    reloaded,
    sessions_after_reload,
    restarted,
    uploaded,
    upload_error,
    other_viewed,
    other_edited,
    errors,
  };
});
