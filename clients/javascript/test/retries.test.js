// Requests that a network delays, cuts short or rejects for their size.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import { connect } from '../src/index.js';
import { startServer } from './server.js';

const server = await startServer(['--max-body', '20KiB']);
after(() => server.stop());

test('an update that has timed out cannot arrive after a later one', async () => {
  let delayed;
  const delayFirstUpdate = (url, { signal, ...request }) => {
    if (delayed || !url.includes('/costs')) return fetch(url, { signal, ...request });
    delayed = () => fetch(url, request);
    throw new Error('the connection was lost');
  };
  const live = await connect(server.url, { fetch: delayFirstUpdate, retryTimeoutMs: 0 }).live([[1]], [0]);
  await assert.rejects(live.set(0, 100), { code: 'unreachable' });
  await live.set(0, 7);
  await (await delayed()).text();
  assert.deepEqual([...(await live.readSystem()).b], [7]);
});

test('a batch that is too large is split, and an update that is too large fails alone', async () => {
  const live = await connect(server.url).live([[1]], [0]);
  const updates = Array.from({ length: 600 }, (_, step) => live.add(step === 300 ? Array(20_000).fill(0) : 0, 1));
  const failed = (await Promise.allSettled(updates)).flatMap(({ reason }, step) =>
    reason ? [[step, reason.code]] : [],
  );
  assert.deepEqual([failed, (await live.readSystem()).b[0]], [[[300, 'body-too-large']], 599]);
});

test('streams that end at once are retried only until the timeout', async () => {
  const emptyStreams = (url, request) => (url.includes('/stream') ? new Response('') : fetch(url, request));
  const live = await connect(server.url, { fetch: emptyStreams, retryTimeoutMs: 100 }).live([[1]], [0]);
  await assert.rejects(live.states().next(), { code: 'unreachable' });
});

test('following 3,000 entries downloads no others', async t => {
  const large = await startServer();
  const size = 20_000;
  const all = Array.from({ length: size }, (_, i) => i);
  t.after(() => large.stop());
  const live = await connect(large.url).live({ size, rowIndices: all, colIndices: all, values: all.map(() => 1) }, all);
  const indices = all.slice(10_000, 13_000);
  const lengths = [];
  await live.read();
  for await (const { x, converged } of live.states({ indices, onFrame: frame => lengths.push(frame.x?.length ?? 0) })) {
    if (!converged) continue;
    assert.deepEqual([...x], indices);
    break;
  }
  assert.equal(Math.max(...lengths), indices.length);
});
