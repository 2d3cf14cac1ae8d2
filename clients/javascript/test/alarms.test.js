// The alarms of a session, and the frames that they add to a watch.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { connect } from '../src/index.js';
import { startServer } from './server.js';

const shared = await startServer();
after(() => shared.stop());

/** Two equal lines share the 100 that flow into the town. If L1 is off, L2 carries all of it. */
const LINES = {
  labels: ['plant', 'town'],
  b: [0, -100],
  ground: 'plant',
  edges: ['L1', 'L2'].map(name => ({ name, from: 'plant', to: 'town', weight: 10, limit: 80 })),
};

const openLines = (options, connectOptions) => connect(shared.url, connectOptions).network(LINES, options);
const summary = ({ id, version, output, state, value }) => `${id} v${version} ${output} ${state} ${value.toFixed(1)}`;
const range = (first, last) => Array.from({ length: last - first + 1 }, (_, k) => first + k);
const ids = alarms => alarms.map(({ id }) => id);

/** Switches L1 off and on again, which takes two versions and raises two alarms. */
const trip = grid => Promise.all([grid.setEdge('L1', { weight: 0 }), grid.setEdge('L1', { weight: 10 })]);

async function take(iterator, count) {
  const items = [];
  while (items.length < count) items.push((await iterator.next()).value);
  return items;
}

/** Returns a `fetch`, and a function whose result resolves when that has sent the next request that waits for an alarm. */
function observePolls() {
  let onPoll;
  const observingFetch = (url, request) => {
    const response = fetch(url, request);
    if (/\/alarms.*wait_ms=[1-9]/.test(url)) onPoll?.();
    return response;
  };
  const nextPoll = () => {
    const { promise, resolve } = Promise.withResolvers();
    onPoll = resolve;
    return promise;
  };
  return { fetch: observingFetch, nextPoll };
}

test('alarms include those of earlier updates that were not awaited', async () => {
  const grid = await openLines();
  assert.deepEqual(await grid.alarms(), []);
  trip(grid);
  grid.setLimits('L2', { min: -60, max: 70 });
  const [violated, within, { time, source, ...limit }, ...others] = await grid.alarms();

  assert.deepEqual([violated, within].map(summary), ['1 v1 L2 violated 100.0', '2 v2 L2 within 50.0']);
  assert.ok(Math.abs(violated.value - 100) <= violated.errorBound && violated.errorBoundKind);
  const limits = { min: -60, max: 70, previousMin: -80, previousMax: 80 };
  assert.deepEqual([limit, ...others], [{ id: 3, kind: 'limit', version: 3, output: 'L2', ...limits }]);
  assert.ok(Math.abs(time - Date.now()) < 600_000 && source === violated.source && source);
  assert.deepEqual(ids(await grid.alarms({ after: 2 })), [3]);
});

test('a system without limits has no alarms', async () => {
  const live = await connect(shared.url).live([[1]], [0]);
  live.set(0, 1);
  assert.deepEqual(await live.alarms(), []);
});

test('invalid options and an ID that was never issued are rejected', async () => {
  const grid = await openLines();
  for (const options of [{ after: -1 }, { after: '1' }, { onMissed: true }, { since: 0 }, { after: 1 }]) {
    await assert.rejects(grid.alarms(options), { name: 'InvalidOption' });
    await assert.rejects(grid.followAlarms(options).next(), { name: 'InvalidOption' });
  }
  for (const options of [{ alarmVersions: 'some' }, { alarmDeadBand: -1 }, { alarmDelayMs: '1' }])
    await assert.rejects(openLines(options), { name: 'InvalidOption' });
});

test('a dead band and a delay suppress alarms', async () => {
  const banded = await openLines({ alarmDeadBand: 5, alarmVersions: 'all' });
  for (const load of [170, 156, 140]) banded.set('town', -load);
  const ofL1 = (await banded.alarms()).filter(({ output }) => output === 'L1');
  assert.deepEqual(ofL1.map(summary), ['1 v1 L1 violated 85.0', '3 v3 L1 within 70.0']);

  const delayed = await openLines({ alarmDelayMs: 3_600_000, alarmVersions: 'latest' });
  delayed.setEdge('L1', { weight: 0 });
  assert.deepEqual(await delayed.alarms(), []);
});

test('an alarm names the first version that was not checked', async () => {
  const grid = await openLines({ name: 'unchecked', alarmVersions: 'latest' });
  assert.deepEqual(await grid.alarms(), []);
  const updates = [170, 171].map(load => ({ set_costs: { indices: ['town'], values: [-load] } }));
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(updates) };
  await fetch(`${shared.url}/api/v1/sessions/unchecked/costs`, request);

  for await (const { earliestVersion, version } of grid.followAlarms()) {
    assert.deepEqual([earliestVersion, version], [1, 2]);
    break;
  }
});

test('alarms waits until the updates have been checked, unless the session has ended', async () => {
  let uncheckedCount = 2;
  const unchecked = { alarms: [], missed: 0, last_id: 0, checked_version: 0 };
  const slowCheck = (url, request) =>
    url.includes('/alarms') && uncheckedCount-- > 0 ? Response.json(unchecked) : fetch(url, request);
  const grid = await openLines({}, { fetch: slowCheck });
  trip(grid);
  assert.deepEqual(ids(await grid.alarms()), [1, 2]);

  uncheckedCount = Infinity;
  await connect(shared.url).delete(grid.id);
  await assert.rejects(grid.alarms(), { name: 'SessionEnded' });
});

test('a gap is an error, unless onMissed takes it', async () => {
  // Each update changes the state of all 1,700 edges, so 10 updates raise 200 alarms more than are retained.
  const edges = Array(1700).fill({ from: 0, to: null, weight: 1, limit: 1 });
  const star = await connect(shared.url).network({ b: [0], edges });
  for (const flow of [2, 0, 2, 0, 2, 0, 2, 0, 2, 0]) star.set(0, 1700 * flow);
  assert.deepEqual(ids(await star.alarms({ after: 200 })), range(201, 17_000));

  await assert.rejects(star.alarms(), { code: 'alarms-missed' });
  await assert.rejects(star.followAlarms({ after: 199 }).next(), { code: 'alarms-missed' });

  const gaps = [];
  const onMissed = async count => gaps.push([count, (await star.outputs({ names: ['0'] })).outputs[0].state]);
  assert.deepEqual(ids(await star.alarms({ onMissed })), range(201, 17_000));
  assert.deepEqual(ids(await take(star.followAlarms({ after: 50, onMissed }), 16_800)), range(201, 17_000));
  assert.deepEqual(gaps, [
    [200, 'within'],
    [150, 'within'],
  ]);
  await star.close();
});

for (const signal of ['SIGTERM', 'SIGKILL']) {
  test(`followAlarms yields each alarm once through a restart after ${signal}`, async t => {
    const store = mkdtempSync(join(tmpdir(), 'weir-alarms-'));
    const flags = ['--store', store, '--durability', 'sync'];
    let server = await startServer(flags);
    t.after(() => server.stop().then(() => rmSync(store, { recursive: true })));
    const { fetch, nextPoll } = observePolls();
    const grid = await connect(server.url, { fetch }).network(LINES);
    const alarms = grid.followAlarms();
    await trip(grid);
    const earlier = await take(alarms, 2);

    const polled = nextPoll();
    const later = take(alarms, 3);
    await polled;
    await grid.read();
    await server.stop(signal);
    server = await startServer([...flags, '--bind', new URL(server.url).host]);
    await trip(grid);
    await grid.setEdge('L2', { weight: 0 });

    const all = [...earlier, ...(await later)];
    assert.deepEqual(
      all.map(({ id, output, state }) => `${id} ${output} ${state}`),
      ['1 L2 violated', '2 L2 within', '3 L2 violated', '4 L2 within', '5 L1 violated'],
    );
    assert.deepEqual(await grid.alarms(), all);
    await grid.close();
  });
}

test('followAlarms ends at an abort or a close, whether it waits or has alarms left', async () => {
  const { fetch, nextPoll } = observePolls();
  const grid = await openLines({}, { fetch });
  trip(grid);
  await grid.alarms();

  const start = async options => {
    const buffering = grid.followAlarms(options);
    await buffering.next();
    const polled = nextPoll();
    const waiting = grid.followAlarms({ ...options, after: 2 }).next();
    await polled;
    return { buffering, waiting };
  };
  const controller = new AbortController();
  const aborted = await start({ signal: controller.signal });
  const closed = await start();

  controller.abort();
  await assert.rejects(aborted.waiting, { name: 'AbortError' });
  await assert.rejects(aborted.buffering.next(), { name: 'AbortError' });
  await grid.close();
  assert.ok((await closed.waiting).done && (await closed.buffering.next()).done);
  await assert.rejects(grid.followAlarms().next(), { name: 'Closed' });
});

test('followAlarms throws when the session is deleted', async () => {
  const grid = await openLines();
  const ended = assert.rejects(grid.followAlarms().next(), { name: 'SessionEnded' });
  await grid.read();
  await connect(shared.url).delete(grid.id);
  await ended;
});

/** Starts a watch of a scripted stream. `send` resolves when the client has handled the frames. */
async function scriptedWatch(t) {
  let stream;
  let requested = Promise.withResolvers();
  const source = {
    start: controller => (stream = controller),
    pull: () => requested.resolve(),
  };
  const body = new ReadableStream(source, { highWaterMark: 0 });
  const scripted = (url, request) => {
    if (!url.includes('/stream')) return fetch(url, request);
    request.signal.addEventListener('abort', () => stream.error(request.signal.reason));
    return new Response(body);
  };
  const grid = await openLines({}, { fetch: scripted });
  t.after(() => grid.close());

  const send = async (...frames) => {
    await requested.promise;
    requested = Promise.withResolvers();
    stream.enqueue(new TextEncoder().encode(frames.map(frame => `${JSON.stringify(frame)}\n`).join('')));
    await requested.promise;
  };
  const watch = grid.watch();
  await Promise.all([watch.next(), send(outputsFrame(0, {}))]);
  const next = async () => {
    const { outputs, ...rest } = (await watch.next()).value;
    return { ...rest, states: outputs.map(({ name, state }) => `${name} ${state}`) };
  };
  return { send, next };
}

function outputsFrame(version, states, fields) {
  const outputs = Object.entries(states).map(([name, state]) => ({ name, state }));
  return { type: 'outputs', system_version: version, outputs, ...fields };
}

test('a watch does not give a change the version of an earlier one that follows it', async t => {
  const { send, next } = await scriptedWatch(t);
  await send(
    outputsFrame(5, { L1: 'violated' }, { doubtful_inputs: 1 }),
    { type: 'alarms', system_version: 5, alarms: [], missed: 0, last_id: 3 },
    outputsFrame(1, { L2: 'violated' }),
    outputsFrame(2, { L2: 'within' }),
  );
  assert.deepEqual(await next(), { version: 5, doubtfulInputs: 1, states: ['L1 violated'] });

  await send(outputsFrame(3, { L2: 'violated' }));
  assert.deepEqual(await next(), { version: 3, doubtfulInputs: 0, states: ['L2 violated'] });
});

test('a watch reports missed changes once, even if no state has changed', async t => {
  const { send, next } = await scriptedWatch(t);
  await send(outputsFrame(1, { L2: 'violated' }, { missed_changes: true }), outputsFrame(2, { L2: 'within' }));
  assert.deepEqual(await next(), { version: 2, doubtfulInputs: 0, missedChanges: true, states: [] });

  await send(outputsFrame(3, { L2: 'violated' }));
  assert.deepEqual(await next(), { version: 3, doubtfulInputs: 0, states: ['L2 violated'] });
});
