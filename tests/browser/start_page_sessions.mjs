// What becomes of the start page's session: the page is loaded again, its server is restarted after the line `ready`, a
// system of one's own is solved, and a session of somebody else is looked at, changed and ended.
import { withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  const errors = [];
  page.on('pageerror', error => errors.push(String(error)));
  await page.goto(url);
  const isDrawn = () => page.waitForFunction(() => picture.target && !hand.isPulling && !session.isReading);
  const raise = async () => {
    await isDrawn();
    await page.focus('#height');
    const before = await page.evaluate(() => session.x[picture.selected]);
    await page.keyboard.press('ArrowUp');
    await page.waitForFunction(before => !hand.isPulling && session.x[picture.selected] > before, before);
    return page.evaluate(() => ({ id: session.id, x: session.x[picture.selected], added: [...hand.added] }));
  };
  const sessions = async () => (await (await fetch(`${url}api/v1/status`)).json()).sessions.length;

  await page.waitForFunction(() => hand.session);
  // A session that is parked has not ended: the page follows it again, and changes go on.
  await isDrawn();
  await page.evaluate(() => {
    window.former = session.socket;
    session.hear({ type: 'end', reason: 'evicted', sequence: session.next - 1, timestamp: new Date().toISOString() });
  });
  await page.waitForFunction(() => session.socket !== former && session.socket.readyState === WebSocket.OPEN && !session.asked.size);
  const raised = await raise();
  await page.reload();
  await page.waitForFunction(() => hand.session);
  await isDrawn();
  const reloaded = await page.evaluate(node => ({ id: session.id, x: session.x[node], added: [...hand.added] }), raised.added[0][0]);
  const after_reload = await sessions();

  process.stdout.write('ready\n');
  const says = text => page.waitForFunction(text => $('verdict').textContent.includes(text), text);
  await says('The server does not answer');
  await says('Solved');
  const restarted = await raise();

  await page.click('summary');
  await page.fill('#json', '{"matrix": [[2, -1, 0], [-1, 2, -1], [0, -1, 2]], "vector": [1, 2, 3]}');
  await page.click('#system button');
  await page.waitForFunction(() => location.hash === `#session=${session.id}`);
  await isDrawn();
  const own = await page.evaluate(() => ({ x: [...session.x], can_change: Boolean(hand.session) }));
  await page.fill('#json', '{"matrix": [[2]], "vector": ["one"]}');
  await page.click('#system button');
  await page.waitForFunction(() => $('refusal').textContent !== '');
  const refusal = await page.textContent('#refusal');

  const body = JSON.stringify({ matrix: [[4, 0], [0, 4]], vector: [4, 8], options: { live: true } });
  const headers = { 'content-type': 'application/json' };
  const theirs = await (await fetch(`${url}api/v1/sessions`, { method: 'POST', headers, body })).json();
  await page.goto(`${url}#session=${theirs.session_id}`);
  await page.waitForFunction(id => session.id === id && session.x, theirs.session_id);
  await isDrawn();
  const looked_at = await page.evaluate(() => ({ x: [...session.x], kind: picture.kind, can_change: Boolean(hand.session) }));
  await page.click('#take');
  const taken = await raise();
  await fetch(`${url}api/v1/sessions/${theirs.session_id}`, { method: 'DELETE' });
  await says('This session has ended');
  return { raised, reloaded, after_reload, restarted, own, refusal, looked_at, taken, errors };
});
