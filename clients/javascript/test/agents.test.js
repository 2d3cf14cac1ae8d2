// Agents of a session on a real server. The matrix is the identity, so `x` equals `b`.

import assert from 'node:assert/strict';
import { generateKeyPairSync, sign } from 'node:crypto';
import { after, test } from 'node:test';

import * as weir from '../src/index.js';
import { startServer } from './server.js';

const IDENTITY = [
  [1, 0],
  [0, 1],
];

const started = await startServer(['--store', 'none']);
const server = weir.connect(started.url);
after(() => started.stop());

async function assertCosts(system, expected) {
  const { x } = await system.read();
  for (const [row, value] of expected.entries())
    assert.ok(Math.abs(x[row] - value) < 1e-6, `${x} instead of ${expected}`);
}

function newAgent() {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  return {
    publicKey: Buffer.from(publicKey.export({ format: 'jwk' }).x, 'base64url'),
    sign: message => sign(null, message, privateKey),
  };
}

test('a median masks a faulty agent, which the list of agents shows and an administrator removes', async () => {
  const system = await server.live(IDENTITY, [1, 2], { aggregation: 'median' });
  await system.report('faulty/1', 0, 100, { confidence: 0.5, networkLatencyMs: 12 });
  await Promise.all([system.report('north', 0, 1), system.report('north', 0, 4), system.report('south', 0, 3)]);
  await assertCosts(system, [4, 2]);

  const [faulty] = await system.agents();
  assert.deepEqual(
    [faulty.node_id, faulty.deviation, faulty.confidence, faulty.network_latency],
    ['faulty/1', 96, 0.5, 12],
  );

  await system.removeAgent('faulty/1');
  await system.withdraw('north');
  await assertCosts(system, [3, 2]);
  await assert.rejects(system.report('faulty/1', 0, 100), { code: 'agent-removed' });
  assert.equal((await system.verify()).verified, true);
});

test('a subscriber sees a silent agent expire', async () => {
  const system = await server.live(IDENTITY, [1, 2], { aggregation: 'sum', agentTimeToLiveMs: 600_000 });
  assert.equal((await system.join('steady')).time_to_live_ms, 600_000);
  await system.report('steady', 0, 3);

  const changes = [];
  const onFrame = frame => {
    if (frame.type === 'agent_changed') changes.push([frame.node_id, frame.state]);
  };
  const states = system.states({ onFrame });
  await states.next();
  await system.report('mortal', 0, 4, { timeToLiveMs: 200 });
  while (changes.length < 2) await states.next();

  assert.deepEqual(changes.flat(), ['mortal', 'active', 'mortal', 'expired']);
  await assertCosts(system, [3, 2]);
  await system.close();
});

test('an agent can join with a Web Crypto key', async () => {
  const system = await server.live([[2]], [0]);
  const { publicKey, privateKey } = await crypto.subtle.generateKey('Ed25519', false, ['sign', 'verify']);
  await system.join('web', { publicKey });
  await system.report('web', 0, 6, { sign: message => crypto.subtle.sign('Ed25519', privateKey, message) });
  await assert.rejects(system.report('web', 0, 9, { sign: newAgent().sign }), { code: 'invalid-signature' });

  const keyObject = generateKeyPairSync('ed25519').publicKey;
  await assert.rejects(system.join('other', { publicKey: keyObject }), { code: 'invalid-request' });
  await system.close();
});

test('the server verifies signed reports and withdrawals', async () => {
  const system = await server.live(IDENTITY, [1, 2], { labels: ['a', 'é'] });
  const { publicKey, sign } = newAgent();
  await system.join('süd', { publicKey });

  await system.report('süd', [0, 'é'], [-0, 7], { sign, confidence: 0.25 });
  await system.report('süd', 'a', 5, { sign: async message => sign(message), timeToLiveMs: 60_000 });
  await assert.rejects(system.report('süd', 0, 9, { sign: newAgent().sign }), { code: 'invalid-signature' });
  await assertCosts(system, [5, 7]);

  await system.withdraw('süd', { sign });
  assert.equal((await system.agents())[0].state, 'left');
});

test('results count an input as doubtful until its quorum has reported', async () => {
  const inputs = [{ name: 'load', value: 1, b: { 0: 2 }, minReporters: 3 }];
  const outputs = [{ name: 'first', indices: [0], values: [1], limit: 1 }];
  const system = await server.live(IDENTITY, [1, 2], { inputs, outputs });
  await system.reportInputs('faulty', { load: 100 });
  await system.reportInputs('north', { load: 4 });
  await assertCosts(system, [3, 2]);

  const streams = [system.states(), system.watch({ names: ['first'] }), system.watch()];
  const firsts = await Promise.all(streams.map(async stream => (await stream.next()).value));
  const queries = [await system.sensitivities('first'), ...(await system.whatIf([{ add: [[1, 1]] }]))];
  const results = [await system.read(), await system.outputs(), ...firsts, ...queries];
  assert.deepEqual(
    results.map(({ doubtfulInputs }) => doubtfulInputs),
    Array(7).fill(1),
  );

  const reporters = [
    { agent: 'faulty', value: 100, silent: false },
    { agent: 'north', value: 4, silent: false },
  ];
  const doubtful = await system.inputs({ state: 'doubtful' });
  assert.deepEqual(doubtful.inputs, [{ name: 'load', value: 1, state: 'no_quorum', reporters, minReporters: 3 }]);
  await assert.rejects(system.setInputs({ load: 0 }), { code: 'reported-costs' });

  await system.reportInputs('south', { load: 3 });
  await assertCosts(system, [9, 2]);
  const { version, doubtfulInputs } = await system.read();
  assert.equal(doubtfulInputs, 0);
  for (const stream of streams.slice(0, 2)) {
    let latest;
    do latest = (await stream.next()).value;
    while (latest.version < version);
    assert.equal(latest.doubtfulInputs, 0);
  }
  await system.close();
});

test('an input is doubtful while it differs from its expected value', async () => {
  const system = await server.live(IDENTITY, [1, 2], { inputs: [{ name: 'load', b: { 0: 2 }, expected: 0 }] });
  const quality = async () => [(await system.inputs()).inputs[0].state, (await system.read()).doubtfulInputs];
  assert.deepEqual(await quality(), ['good', 0]);

  await system.setInputs({ load: 3 });
  assert.deepEqual(await quality(), ['unexpected', 1]);
  await system.addInputs({ name: 'load', b: { 0: 2 }, expected: 3 });
  assert.deepEqual(await quality(), ['good', 0]);
  await system.close();
});

test("the session's quorum applies to entries of b, which are listed as inputs", async () => {
  const system = await server.live(IDENTITY, [1, 2], { minReporters: 2 });
  await system.report('north', 1, 7);
  await assertCosts(system, [1, 2]);

  const [{ name, value, state, minReporters }] = (await system.inputs()).inputs;
  assert.deepEqual([name, value, state, minReporters], ['b[1]', 2, 'no_quorum', 2]);
  await system.close();
});

test('the server verifies signed reports of inputs', async () => {
  // The order of their bytes differs from that of the object's keys, and from that of UTF-16.
  const names = ['\u{1F50C}', '\uFF21', 'ab', 'a', '9', '10'];
  const inputs = names.map((name, k) => ({ name, b: { 0: 10 ** k } }));
  const system = await server.live(IDENTITY, [0, 2], { inputs });
  const { publicKey, sign } = newAgent();
  await system.join('plug', { publicKey });

  const values = Object.fromEntries(names.map((name, k) => [name, [1, 2, 3, 4, -0, -0][k]]));
  await system.reportInputs('plug', values, { sign, timeToLiveMs: 600_000 });
  await system.reportInputs('plug', {}, { sign });
  await assert.rejects(system.reportInputs('plug', { a: 9 }, { sign: newAgent().sign }), { code: 'invalid-signature' });
  await assertCosts(system, [4321, 2]);
  await system.close();
});

test('an invalid report is rejected, and joins no agent', async () => {
  const system = await server.live(IDENTITY, [1, 2]);

  await assert.rejects(system.report('a', { row: 0, col: 0 }, 1), weir.InvalidSystem);
  await assert.rejects(system.report('a', 0, 1, { confidence: NaN }), weir.InvalidOption);
  await assert.rejects(system.report('a', 0, 1, { ttl: 500 }), weir.InvalidOption);
  await assert.rejects(system.report('', 0, 1), weir.InvalidOption);
  assert.deepEqual(await system.agents(), []);
});

test('an agent tries every node before its retry timeout applies', async () => {
  const nodes = weir.connect(['http://127.0.0.1:1', started.url], { retryTimeoutMs: 0 });
  const system = await nodes.live(IDENTITY, [0, 0]);
  await system.report('north', 0, 3);

  await assertCosts(system, [3, 0]);
  await system.close();
});
