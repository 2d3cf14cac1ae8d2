// Runs the manual's browser example on the IEEE 118-bus grid, through a TCP proxy that cuts its connection ten times
// during 1,000 updates. Then replaces and deletes the system. Fails unless the example's x equals the server's, bit for
// bit, at every checkpoint. Prints the counts of what happened.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { withPage } from './chromium.mjs';

const url = new URL(process.argv[2]);
const read = path => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8');
const [, example] = read('docs/server/stream-solutions.md').match(
  /## Subscribe from a browser\n[^]*?```js\n([^]*?)```/,
);

/** Forwards TCP connections to the server, and can cut them. */
class CuttingProxy {
  sockets = new Set();
  /** Requests wait for this promise. */
  online = Promise.resolve();
  server = createServer(browser => this.forward(browser))
    .listen(0, '127.0.0.1')
    .unref();

  forward(browser) {
    const server = connect(url.port, url.hostname);
    for (const [socket, peer] of [
      [browser, server],
      [server, browser],
    ]) {
      this.sockets.add(socket.setEncoding('latin1').setDefaultEncoding('latin1').setNoDelay());
      socket.on('error', () => peer.destroy()).on('close', () => peer.end());
    }

    // The response must be uncompressed, so that the proxy can find the frames in it.
    browser.on('data', text => this.online.then(() => server.write(text.replace(/accept-encoding:.*\r\n/i, ''))));

    let received = '';
    server.on('data', text => {
      // The shorter delay has as many digits, which preserves the length of the HTTP chunk.
      text = text.replace('retry: 2000', 'retry: 0010');
      const [allowed] = this.limit?.pattern.exec(received + text) ?? [];
      browser.write(allowed ? allowed.slice(received.length) : text);
      if (this.limit) received += text;
      if (!allowed) return;
      server.pause();
      this.limit.resolve(allowed);
      this.limit = null;
    });
  }

  /** Closes all connections, and holds new requests until `restore` is called. */
  cut() {
    this.online = new Promise(resolve => {
      this.restore = resolve;
    });
    for (const socket of this.sockets) socket.destroy();
    this.sockets.clear();
  }

  /** Forwards the next response only up to the end of `pattern`, and returns that part. */
  restoreUntil(pattern) {
    this.restore();
    return new Promise(resolve => {
      this.limit = { pattern: new RegExp(`^[^]*?${pattern.source}`), resolve };
    });
  }
}

async function request(method, path, body) {
  const isForm = body instanceof FormData;
  const headers = isForm ? {} : { 'content-type': 'application/json' };
  const response = await fetch(new URL(`api/v1/${path}`, url), {
    method,
    headers,
    body: isForm ? body : JSON.stringify(body),
  });
  const text = await response.text();
  assert(response.ok, `${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

const matrix = read('scenarios/systems/ieee118.mtx');
const entries = matrix
  .split('\n')
  .filter(line => /^\d/.test(line))
  .slice(1)
  .map(line => line.split(' ').map(Number));
const lines = entries.filter(([row, col]) => row !== col).map(([row, col]) => [row - 1, col - 1]);
let updates = 0;

/** Sends updates, each of which is solved before the next. Every fourth strengthens a line; the others change a load. */
async function sendUpdates(count) {
  for (const end = updates + count; updates < end; updates++) {
    const [i, j] = lines[(updates * 37) % lines.length];
    const update =
      updates % 4
        ? { delta_costs: { indices: [i], values: [Math.sin(updates)] } }
        : { delta_matrix: { rows: [i, j, i, j], cols: [i, j, j, i], values: [0.5, 0.5, -0.5, -0.5] } };
    await request('POST', 'sessions/grid/costs?wait_ms=10000', update);
  }
}

/** Replaces the system by a chain of `size` unknowns. */
function replaceSystem(size) {
  const vector = Array.from({ length: size }, (_, i) => Math.cos(i));
  const matrix = vector.map((_, i) => vector.map((_, j) => [2.5, -1][Math.abs(i - j)] ?? 0));
  return request('PUT', 'sessions/grid/system', { matrix, vector });
}

await withPage(async page => {
  const form = new FormData();
  form.append('matrix', new Blob([matrix]));
  form.append('vector', new Blob([read('scenarios/systems/ieee118_b.mtx')]));
  await request('POST', 'sessions?session_id=grid&live=true', form);
  const proxy = new CuttingProxy();
  const errors = [];
  await once(proxy.server, 'listening');
  page.on('pageerror', error => errors.push(String(error)));
  await page.goto(`http://127.0.0.1:${proxy.server.address().port}/health`);

  // Defines the functions that the example calls, and records the events before the example handles them.
  await page.evaluate(() => {
    window.seen = { connections: 0, gaps: 0 };
    window.show = x => {
      const { x_partial, system_version, settled_version = system_version } = seen.frame;
      if (x_partial?.truncated) throw new Error(`a preview of version ${system_version} was shown`);
      seen.shown = { x: [...x], version: settled_version };
    };
    window.showEnd = detail => {
      seen.end = detail;
    };

    window.EventSource = class extends EventSource {
      constructor(url) {
        super(url);
        this.addEventListener('open', () => seen.connections++);
        this.addEventListener('gap', () => seen.gaps++);
        for (const type of ['solution', 'snapshot', 'iteration_update']) {
          this.addEventListener(type, event => {
            seen.frame = JSON.parse(event.data);
          });
        }
      }
    };
  });
  await page.addScriptTag({ content: example });

  let checkpoints = 0;
  const compare = async () => {
    const { x, settled, system_version } = await request('GET', 'sessions/grid/solution?settled=1');
    assert(settled);
    await page.waitForFunction(version => seen.shown?.version === version, system_version);
    // Strict equality of numbers is `Object.is`, which also distinguishes 0 from −0.
    assert.deepEqual(await page.evaluate(() => seen.shown.x), x, `version ${system_version}`);
    checkpoints++;
  };
  let cuts = 0;
  const cut = () => {
    cuts++;
    proxy.cut();
  };
  /** Lets the browser catch up only until `pattern`, and cuts the connection when it has handled all complete frames. */
  const interruptCatchUp = async pattern => {
    const { connections } = await page.evaluate(() => seen);
    const text = await proxy.restoreUntil(pattern);
    const last = [...text.matchAll(/event: (snapshot|iteration_update)\nid: .*:(\d+)\n.*\n\n/g)].at(-1);
    await page.waitForFunction(
      ([connections, sequence]) =>
        seen.connections > connections && (!sequence || seen.frame.sequence === Number(sequence)),
      [connections, last?.[2]],
    );
    cut();
  };

  await compare();
  // The history holds a few missed updates, but not 120 of them.
  for (const { missed, interruption } of [
    { missed: 3 },
    { missed: 120 },
    { missed: 10, interruption: /event: iteration_update\n[^]*?\n\n[^]*?"values":\[[^]{200}/ },
    { missed: 120, interruption: /event: snapshot\n[^]*?"x":\[[^]{200}/ },
    { missed: 120, interruption: /event: snapshot\n[^]*?\n\n/ },
  ]) {
    await sendUpdates(80);
    await compare();
    cut();
    await sendUpdates(missed);
    if (interruption) await interruptCatchUp(interruption);
    proxy.restore();
    await compare();
  }
  // The last cuts happen while frames are in flight.
  while (cuts < 10) {
    const { sequence } = await page.evaluate(() => seen.frame);
    const sending = sendUpdates(80);
    await page.waitForFunction(sequence => seen.frame.sequence > sequence, sequence);
    cut();
    await sending;
    proxy.restore();
    await compare();
  }
  await sendUpdates(1000 - updates);
  await compare();
  const { connections, gaps } = await page.evaluate(() => seen);
  const result = { updates, cuts, connections, gaps, checkpoints };

  const sizes = [];
  for (const [size, isConnected] of [
    [150, true],
    [40, true],
    [60, false],
    [5, false],
  ]) {
    if (!isConnected) proxy.cut();
    await replaceSystem(size);
    proxy.restore();
    await compare();
    sizes.push(await page.evaluate(() => seen.shown.x.length));
  }
  await request('DELETE', 'sessions/grid');
  await page.waitForFunction(() => seen.end);
  return { ...result, sizes, end: await page.evaluate(() => seen.end), errors };
});
