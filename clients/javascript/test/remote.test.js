// What only a server does: authentication, sessions, and recovery from faults.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';

import * as weir from '../src/index.js';
import { startProxy } from './proxy.js';
import { serverBinary, startRedis, startServer } from './server.js';
import { assertSolves, laplacian } from './systems.js';

const A = [
  [2, 0],
  [0, 4],
];
const b = [2, 4];

const directory = mkdtempSync(join(tmpdir(), 'weir-remote-'));
const shared = await startServer(['--store', join(directory, 'shared'), '--heartbeat', '100ms']);
after(() => shared.stop().then(() => rmSync(directory, { recursive: true })));

/** Returns a server or proxy that is stopped after the test. */
async function during(t, starting) {
  const started = await starting;
  t.after(() => started.stop());
  return started;
}

const restart = (t, { url }, flags) => during(t, startServer([...flags, '--bind', new URL(url).host]));

async function next(states, isWanted = state => state.converged) {
  for (;;) {
    const { value, done } = await states.next();
    assert.ok(!done, 'the states have ended');
    if (isWanted(value)) return value;
  }
}

const solved =
  (...x) =>
  state =>
    state.converged && state.x.length === x.length && x.every((value, i) => Math.abs(state.x[i] - value) < 1e-7);
const drain = states => next(states, () => false);
const rejects = (promise, Class, code) => assert.rejects(promise, { name: Class.name, code });
const rightHandSide = async live => [...(await live.readSystem()).b];

async function call(url, path, body, headers) {
  const request = body && { method: 'POST', body: JSON.stringify(body) };
  headers = { 'content-type': 'application/json', ...headers };
  return (await fetch(`${url}/api/v1/${path}`, { ...request, headers })).json();
}

/** Returns a system of independent pairs of unknowns. An update changes two entries of `x`, so a missed frame shows. */
function islands(count) {
  const size = 2 * count;
  const rowIndices = Array.from({ length: 2 * size }, (_, entry) => entry >> 1);
  const colIndices = rowIndices.map((row, entry) => row ^ (entry % 2));
  const values = rowIndices.map((_, entry) => (entry % 2 ? -1 : 4));
  return [{ size, rowIndices, colIndices, values }, Array(size).fill(1)];
}

function addKey(access, permissions) {
  const flags = ['key', '--name', permissions.replace(',', '-'), '--permissions', permissions, '--add', access];
  return execFileSync(serverBinary(), flags, { encoding: 'utf8', stdio: 'pipe' }).trim();
}

/** Returns an interceptor that injects `fault` into the first chunk of a response to a request like `pattern`. */
function faultOnce(pattern, fault) {
  const intercept = ({ direction, request }) => {
    if (intercept.hasFired || direction !== 'response' || !pattern.test(request)) return undefined;
    intercept.hasFired = true;
    return fault;
  };
  return intercept;
}

test('keys and links grant only their permissions', async t => {
  const access = join(directory, 'access.yaml');
  const owner = addKey(access, 'solve,change');
  const reader = addKey(access, 'read');
  const meter = addKey(access, 'change');
  const { url } = await during(t, startServer(['--access', access]));
  await rejects(weir.connect(url).sessions(), weir.AuthenticationError, 'authentication-required');
  await rejects(weir.connect(url, { key: 'wrong' }).solve(A, b), weir.AuthenticationError, 'invalid-credentials');

  const { name } = await weir.connect(url, { key: `${owner}\n` }).live(A, b);
  const { link } = await call(url, `sessions/${name}/link`, {}, { authorization: `Bearer ${owner}` });
  const writeOnly = await weir.connect(url, { key: meter }).open(name);
  await writeOnly.add(0, 2);
  await rejects(writeOnly.read(), weir.PermissionDenied, 'insufficient-permissions');
  for (const credentials of [{ key: reader }, { link }]) {
    const readOnly = await weir.connect(url, credentials).open(name);
    await rejects(readOnly.add(0, 1), weir.PermissionDenied, 'insufficient-permissions');
    assert.ok(solved(2, 1)({ ...(await readOnly.read()), converged: true }));
    await next(readOnly.states(), solved(2, 1));
    await readOnly.close();
  }
});

test('a session without a name expires if its program never closes it', async () => {
  const server = weir.connect(shared.url);
  const live = await server.live(A, b);
  const listed = (await server.sessions()).find(session => session.internal_id === live.id);
  assert.equal(listed.persistent, false);
  assert.ok(listed.expires_at);
  await live.close();
});

test('a named session outlives close, until it is deleted', async () => {
  const server = weir.connect(shared.url);
  const created = await server.live(A, b, { name: 'grid' });
  created.add(0, 2);
  await created.close();
  assert.equal((await server.live(A, b, { name: 'grid' })).id, created.id);
  await rejects(server.live(A, [1, 1], { name: 'grid' }), weir.SessionExists, 'session-exists');
  assert.ok((await server.sessions()).some(session => session.session_id === 'grid'));

  const opened = await server.open('grid');
  const states = opened.states();
  await next(states, solved(2, 1));
  await server.delete('grid');
  await server.delete('grid');
  await assert.rejects(drain(states), { name: 'SessionEnded', reason: 'deleted' });
  await rejects(server.open('grid'), weir.SessionNotFound, 'unknown-session');
  await server.live(A, b, { name: 'grid' });
  await assert.rejects(opened.add(0, 1), weir.SessionEnded);
});

test('solves and unnamed systems leave no session, even if a response is lost', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const server = weir.connect(proxy.url);
  const ids = async () => (await server.sessions()).map(session => session.internal_id);
  const before = await ids();
  for (const use of [() => server.solve(A, b), async () => (await server.live(A, b)).close()]) {
    proxy.intercept = faultOnce(/^POST/, 'cut');
    await use();
    assert.ok(proxy.intercept.hasFired);
    assert.deepEqual(await ids(), before);
  }
});

test('a solve is repeated if a restart loses it', async t => {
  const server = await during(t, startServer());
  let restarted;
  const crashingFetch = async (url, request) => {
    if (url.includes('/solution')) restarted ??= server.stop().then(() => restart(t, server, ['--store', 'none']));
    await restarted;
    return fetch(url, request);
  };
  const { x } = await weir.connect(server.url, { fetch: crashingFetch }).solve(A, b);
  assert.ok(restarted && solved(1, 1)({ x, converged: true }));
});

test('the states of a session that is not live end with its outcome', async () => {
  const server = weir.connect(shared.url);
  await call(shared.url, 'sessions?wait_ms=10000', { session_id: 'once', matrix: A, vector: b });
  const states = (await server.open('once')).states();
  await next(states, solved(1, 1));
  assert.ok((await states.next()).done);

  await call(shared.url, 'sessions?wait_ms=10000', {
    session_id: 'never',
    matrix: [
      [1, 1],
      [1, 1],
    ],
    vector: b,
  });
  await rejects(drain((await server.open('never')).states()), weir.SolveError, 'singular');
});

test('a system stays unsolvable through an update that does not fix it', async () => {
  const live = await weir.connect(shared.url).live(
    [
      [1, 1, 0],
      [1, 1, 0],
      [0, 0, 1],
    ],
    [1, 2, 3],
  );
  const early = live.states();
  await next(early, state => state.error);

  await live.add(2, 1);
  await rejects(live.read({ signal: AbortSignal.timeout(5000) }), weir.SolveError, 'singular');
  for (const states of [early, live.states()]) await next(states, state => state.version === 1 && state.error);

  await live.add({ row: 0, col: 0 }, 1);
  assert.equal((await next(early, solved(-1, 3, 4))).error, undefined);
  await live.close();
});

test('requests keep the path prefix, and wait as long as a proxy asks', async () => {
  const times = [];
  const fetchWithPrefix = (url, request) => {
    assert.ok(url.startsWith('https://example.com/weir/api/v1/'));
    times.push(performance.now());
    if (times.length === 1) return new Response('busy', { status: 503, headers: { 'retry-after': 1 } });
    return fetch(url.replace('https://example.com/weir', shared.url), request);
  };
  await weir.connect('https://example.com/weir', { fetch: fetchWithPrefix }).sessions();
  assert.ok(times[1] - times[0] >= 1000);
});

test('a rate limit that exceeds the retry timeout is reported at once', async t => {
  const access = join(directory, 'limited.yaml');
  const key = addKey(access, 'read');
  const { url } = await during(t, startServer(['--access', access, '--user-requests', '1/1h']));
  await weir.connect(url, { key }).sessions();
  await rejects(weir.connect(url, { key }).sessions(), weir.ServerBusy, 'quota-exceeded');
});

test('updates are batched, and applied once and in order if responses are lost', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const requests = [];
  const countingFetch = (url, request) => {
    requests.push(request.method);
    return fetch(url, request);
  };
  const live = await weir.connect(proxy.url, { fetch: countingFetch, idleTimeoutMs: 1000 }).live(A, b);

  for (const [pattern, fault] of [
    [/^PUT/, 'cut'],
    [/costs/, 'cut'],
    [/costs/, 'silence'],
  ]) {
    const { version } = await live.read();
    proxy.intercept = faultOnce(pattern, fault);
    requests.length = 0;
    const updates = [live.replace(A, b), live.add(0, 5), live.set(0, 1), live.add(9, 1), live.add([0, 1], 2)];
    const outcomes = await Promise.allSettled(updates);
    assert.deepEqual(
      outcomes.map(outcome => outcome.reason?.code ?? 'ok'),
      ['ok', 'ok', 'ok', 'invalid-costs', 'ok'],
    );
    assert.equal(requests.length, 3);
    assert.deepEqual([await rightHandSide(live), (await live.read()).version], [[3, 6], version + 4]);
  }

  await live.close();
});

test('queued updates fail together at the retry timeout, and later ones succeed', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const live = await weir.connect(proxy.url, { retryTimeoutMs: 100 }).live(A, b);
  proxy.intercept = () => 'cut';
  const [first, second] = await Promise.allSettled([live.add(0, 1), live.replace(A, b)]);
  assert.deepEqual([first.reason.code, second.reason], ['unreachable', first.reason]);
  proxy.intercept = () => {};
  await live.set([0, 1], 8);
  assert.deepEqual(await rightHandSide(live), [8, 8]);
  await live.close();
});

test('a stream replaces a connection that has gone silent', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const events = [];
  const live = await weir.connect(proxy.url, { idleTimeoutMs: 1000 }).live(A, b);
  const states = live.states({ onConnection: error => events.push(error?.code) });
  await next(states);
  proxy.intercept = faultOnce(/stream/, 'silence');
  await live.add(0, 2);
  await next(states, solved(2, 1));
  assert.deepEqual(events, [undefined, 'unreachable', undefined]);
  await live.close();
});

test('break, abort and close each disconnect the stream', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const controller = new AbortController();
  await weir.connect(shared.url).live(A, b, { name: 'followed' });
  const live = await weir.connect(proxy.url).open('followed');
  const endings = [[states => states.return()], [() => controller.abort(), controller.signal], [() => live.close()]];
  for (const [end, signal] of endings) {
    const states = live.states({ signal });
    await next(states);
    const streams = [...proxy.connections].filter(({ request }) => request.includes('/stream'));
    assert.equal(streams.length, 1);
    await end(states);
    await streams[0].closed;
  }
});

test('a slow consumer gets the newest state, after a gap and replacements by another client', async t => {
  const { url } = await during(t, startServer(['--history-size', '4KiB']));
  const proxy = await during(t, startProxy([url]));
  const writer = await weir.connect(url).live(...laplacian(5));
  const reader = await weir.connect(proxy.url).open(writer.name);
  const frames = new EventEmitter();
  const onFrame = frame => frames.emit(frame.converged ? `solved ${frame.system_version}` : frame.type);
  const all = reader.states({ onFrame });
  const some = reader.states({ indices: [3, 0] });
  await Promise.all([next(all), next(some)]);

  proxy.intercept = () => 'cut';
  await writer.replace(...laplacian(2));
  await writer.replace(...laplacian(7));
  for (let i = 0; i < 10; i++) await Promise.all([writer.add(i, 1), writer.read()]);
  const { x, version } = await writer.read();

  proxy.intercept = () => {};
  await Promise.all([once(frames, 'gap'), once(frames, `solved ${version}`)]);
  const { value: state } = await all.next();
  assert.deepEqual([state.version, state.x, reader.size], [version, x, 49]);
  assert.deepEqual([...(await next(some, state => state.converged && state.version === version)).x], [x[3], x[0]]);
  await reader.close();
});

test('updates and states continue through a drain and a restart', async t => {
  const flags = ['--store', join(directory, 'drained')];
  const server = await during(t, startServer(flags));
  const live = await weir.connect(server.url).live(A, b);
  const states = live.states();
  await live.add(0, 2);
  await next(states, solved(2, 1));
  const stopped = server.stop('SIGTERM');
  const updates = (async () => {
    for (let i = 0; i < 20; i++) await live.add(1, 1);
  })();
  await stopped;
  const last = live.add(0, 2);
  await restart(t, server, flags);
  await Promise.all([updates, last, next(states, solved(3, 6))]);
  await live.close();
});

test('a lost update fails every call until the system is replaced', async t => {
  const flags = ['--store', join(directory, 'crashed')];
  const first = await during(t, startServer(flags));
  const live = await weir.connect(first.url).live(A, b, { name: 'grid' });
  await first.stop('SIGTERM');

  const second = await restart(t, first, [...flags, '--durability', 'interval', '--durability-interval', '10s']);
  const states = live.states();
  await next(states);
  await live.add(0, 2);
  await second.stop();
  await restart(t, first, flags);

  for (const use of [() => drain(states), () => live.read(), () => live.add(1, 1), () => live.readSystem()]) {
    await rejects(use(), weir.UpdateLost, 'update-lost');
  }

  await live.replace(A, [4, 8]);
  await next(live.states(), solved(2, 2));
  await live.close();
});

test('100 cuts and a failover during a cost storm leave x exact and each update applied once', async t => {
  const redis = await during(t, startRedis());
  const flags = ['--store', redis.url, '--durability', 'sync', '--lease', '2s'];
  const [owner, other] = await Promise.all([0, 1].map(() => during(t, startServer(flags))));
  const proxy = await during(t, startProxy([owner.url, other.url]));
  const [matrix, expected] = islands(300);
  await weir.connect(owner.url).live(matrix, expected, { name: 'storm' });
  const live = await weir.connect(proxy.url).open('storm');
  const frames = new Set();
  const states = live.states({ onFrame: frame => frames.add(frame.type) });
  await next(states);

  const cuts = { stream: 0, request: 0, response: 0 };
  const total = () => cuts.stream + cuts.request + cuts.response;
  const quotas = { stream: 40, request: 30, response: 30 };
  const chunks = { stream: 0, request: 0, response: 0 };
  proxy.intercept = ({ direction, request }) => {
    const isFrame = request.includes('/stream') && direction === 'response';
    const kind = request.includes('/costs') ? direction : isFrame && 'stream';
    if (!kind || cuts[kind] === quotas[kind] || ++chunks[kind] % 3) return undefined;
    cuts[kind]++;
    if (total() === 50) owner.process.kill('SIGKILL');
    return 'cut';
  };
  // Sums of positive integers are exact, so `b` shows any update that is missing or repeated.
  for (let count = 0; total() < 100;) {
    await Promise.all(
      Array.from({ length: 20 }, () => {
        const index = (++count * 37) % expected.length;
        expected[index] += count;
        return live.add(index, count);
      }),
    );
  }

  const solution = await call(other.url, 'sessions/storm/solution?settled=1');
  const state = await next(states, state => state.converged && state.version === solution.system_version);
  assert.deepEqual([cuts, frames.has('restored')], [quotas, true]);
  assert.deepEqual((await call(other.url, 'sessions/storm/system')).vector, expected);
  assert.deepEqual([...state.x], solution.x);
  assertSolves(matrix, expected, state.x);
  await live.close();
});

test('a watch warns while the server lacks memory, and then catches up', async t => {
  const { url } = await during(t, startServer(['--max-request-memory', '1760KiB']));
  const edges = Array.from({ length: 1000 }, (_, edge) => ({
    name: String(edge).padStart(250, '0'),
    from: 0,
    to: null,
    weight: 1,
    limit: edge ? 3 : 1,
  }));
  const star = await weir.connect(url).network({ edges, b: [0] });
  const alerts = star.watch();
  assert.deepEqual((await alerts.next()).value.outputs, []);

  const warned = new Promise(resolve => t.mock.method(console, 'warn', resolve));
  await star.set(0, 4000);
  assert.match(await warned, /memory/);

  await star.set(0, 2000);
  const states = new Map();
  const violated = () => [...states.keys()].filter(name => states.get(name) === 'violated');
  for await (const { version, outputs } of alerts) {
    for (const { name, state } of outputs) states.set(name, state);
    if (version === 2 && violated().length === 1) break;
  }
  assert.deepEqual(violated(), [edges[0].name]);
  await star.close();
});

test('labels and alerts catch up with the changes during a disconnection', async t => {
  const proxy = await during(t, startProxy([shared.url]));
  const edge = from => ({ name: from, from, to: null, weight: 1, limit: 1 });
  const writer = await weir
    .connect(shared.url)
    .network({ labels: ['p', 'q', 'r'], b: [2, 3, 4], edges: [...'pqr'].map(edge) });
  const reader = await weir.connect(proxy.url).open(writer.name);
  const all = reader.states();
  const some = reader.states({ indices: ['p'] });
  const alerts = reader.watch();
  await Promise.all([next(all), next(some), alerts.next()]);

  proxy.intercept = () => 'cut';
  for (const { client } of proxy.connections) client.destroy();
  const edges = [edge('s'), { ...edge('p'), name: 'moved', limit: 9 }];
  await Promise.all([
    writer.removeNode('p'),
    writer.addNode(['s', 'p'], [0, 7]),
    writer.addEdge(edges),
    writer.set('q', 0.5),
    writer.read(),
  ]);

  proxy.intercept = () => {};
  assert.deepEqual((await next(all, solved(0, 0.5, 4, 7))).labels, [...'sqrp']);
  await next(some, solved(7));
  const { outputs } = (await alerts.next()).value;
  assert.deepEqual(
    outputs.map(({ name, state, value }) => [name, state, value]),
    [
      ['p', 'within', null],
      ['q', 'within', 0.5],
    ],
  );

  await reader.close();
  await writer.close();
});

test('reads and states fail after missed feed updates, until the system is replaced', async t => {
  const redis = await during(t, startRedis());
  const { url } = await during(t, startServer(['--store', redis.url]));
  const matrix = { rows: 2, cols: 2, format: 'dense', data: { values: A.flat() } };
  await call(url, 'sessions', {
    matrix,
    vector: b,
    options: { session_id: 'follower', live: true, feeds: ['prices'] },
  });

  const live = await weir.connect(url).open('follower');
  const states = live.states();
  await next(states, solved(1, 1));
  const loseFeeds = "return redis.call('DEL', unpack(redis.call('KEYS', 'weir:feeds:*')))";
  execFileSync('redis-cli', ['-u', redis.url, 'EVAL', loseFeeds, '0']);

  await rejects(live.read(), weir.ServerError, 'feed-gap');
  await rejects(live.outputs(), weir.ServerError, 'feed-gap');
  await rejects(drain(states), weir.ServerError, 'feed-gap');
  await rejects(next(live.states()), weir.ServerError, 'feed-gap');

  await live.replace(A, [4, 8]);
  assert.deepEqual([...(await live.read()).x], [2, 2]);
  await next(live.states(), solved(2, 2));
  await live.close();
});
