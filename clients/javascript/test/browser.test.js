// Runs api.test.js in Chromium, in which an import map replaces the modules of Node.js, and the solver in a Worker.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { after, test } from 'node:test';

import { exposeStartPage, launchChromium } from '../../../tests/browser/chromium.mjs';
import { connect } from '../src/index.js';
import { startServer } from './server.js';

const server = await startServer([], { WEIR_KEY: 'a-key-for-the-javascript-tests' });
const generated = {
  '/': `<script type="importmap">{"imports": {"node:test": "/test/shim.js", "node:assert/strict": "/test/shim.js"}}</script>`,
  '/test/server.js': `export const startServer = () => ({ url: '${server.url}', stop() {} });`,
  '/worker.js': `import { solve } from '/src/index.js'; solve([[2]], [1]).then(({ x }) => postMessage(x, [x.buffer]));`,
};
const requested = [];
const files = createServer(async ({ url }, response) => {
  requested.push(url);
  const body = generated[url] ?? (await readFile(new URL(`..${url}`, import.meta.url)).catch(() => {}));
  response
    .writeHead(body ? 200 : 404, { 'content-type': url.endsWith('.js') ? 'text/javascript' : 'text/html' })
    .end(body);
}).listen(0, '127.0.0.1');
await once(files, 'listening');
const browser = await launchChromium();
after(() => Promise.all([browser.close(), server.stop(), files.close()]));

async function evaluate(code) {
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${files.address().port}/`);
  return page.evaluate(code, server.url);
}

test('the module is loaded only when the local solver is used', async () => {
  await evaluate(async url => void (await import('/src/index.js')).connect(url));
  assert.ok(requested.includes('/src/index.js') && !requested.includes('/src/weir.wasm'));
});

test('the solver runs in a Worker', async () => {
  const x = await evaluate(
    () =>
      new Promise((resolve, reject) =>
        Object.assign(new Worker('/worker.js', { type: 'module' }), {
          onmessage: ({ data }) => resolve([...data]),
          onerror: ({ message }) => reject(message),
        }),
      ),
  );
  assert.deepEqual(x, [0.5]);
});

test('api.test.js passes in Chromium', async t => {
  const results = await evaluate(async () => {
    await import('/test/api.test.js');
    return (await import('/test/shim.js')).runTests();
  });
  assert.ok(results.length >= 20);
  for (const { title, failure } of results) await t.test(title, () => assert.ifError(failure));
});

test('the start page follows a network that gains and loses nodes', async t => {
  const { url, stop } = await startServer();
  const page = await browser.newPage();
  const errors = [];
  t.after(() => stop());
  await exposeStartPage(page.context());

  const edge = from => ({ from, to: 'a', weight: 1, shift: 2 });
  const edges = [edge(null), edge('b'), edge('c')];
  const grid = await connect(url).network({ labels: [...'abc'], b: [0, 1, 1], edges });
  const shows = labels =>
    page.waitForFunction(
      labels =>
        String(picture.network?.labels) === labels && picture.flows?.slice(1).every(flow => Math.abs(flow - 1) < 1e-6),
      labels,
    );

  await page.on('pageerror', error => errors.push(error)).goto(`${url}/#session=${grid.name}`);
  await shows('a,b,c');

  await Promise.all([grid.addNode('d', 1), grid.addEdge(edge('d'))]);
  await shows('a,b,c,d');
  await grid.removeNode('b');
  await shows('a,,c,d');
  assert.deepEqual(errors, []);
});
