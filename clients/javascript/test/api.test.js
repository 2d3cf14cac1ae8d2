// The behavior that WebAssembly and a server share. browser.test.js runs this file in Chromium too.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import * as weir from '../src/index.js';
import { startServer } from './server.js';
import { assertSolves, laplacian, potentials } from './systems.js';

const KEY = 'a-key-for-the-javascript-tests';
const server = await startServer([], { WEIR_KEY: KEY });
after(() => server.stop());

const A = [
  [4, -1],
  [-1, 3],
];
const b = [3, 2];

/** 3 units flow from north to south through two lines, and on to the ground with the 1 unit from the spur. */
const GRID = {
  labels: ['north', 'south', 'spur'],
  b: [3, 0, 1],
  edges: [
    { name: 'L1', from: 'north', to: 'south', weight: 2, limit: 2.5 },
    { name: 'L2, old', from: 0, to: 1, weight: 1, limit: 1.5 },
    { name: 'S', from: 'spur', to: 'south', weight: 1, offset: 0.5, limit: 5 },
    { name: 'G', from: 'south', to: null, weight: 4 },
  ],
  outputs: [{ name: 'spread', indices: ['north', 'south'], values: [1, -1] }],
};

const INPUTS = [
  { name: 'load', b: { north: -1 }, minReporters: 2 },
  { name: 'CB 1, north', edges: ['L1'] },
];

const valuesOf = outputs => outputs.map(({ value }) => value ?? NaN);
const statesOf = outputs => Object.fromEntries(outputs.map(({ name, state }) => [name, state]));

function assertClose(found, expected) {
  assert.equal(found.length, expected.length);
  for (const [i, value] of expected.entries())
    assert.ok(Math.abs(found[i] - value) < 1e-7, `${found} is not ${expected}`);
}

/** Returns the first state that satisfies `isWanted`, and leaves `states` open. */
async function next(states, isWanted) {
  for (;;) {
    const { value, done } = await states.next();
    assert.ok(!done, 'the states have ended');
    if (isWanted(value)) return value;
  }
}

const rejects = (promise, Class, code) =>
  assert.rejects(promise, error => {
    assert.deepEqual([error.name, error.code, error instanceof weir.WeirError], [Class.name, code, true]);
    return true;
  });

for (const [name, backend] of [
  ['WebAssembly', weir],
  ['server', weir.connect(server.url, { key: KEY })],
]) {
  /** Defines a test that gets a live system, and closes it afterward. */
  const testLive = (title, system, run) =>
    test(`${name}: ${title}`, async () => {
      const live = await backend.live(...system);
      await run(live).finally(() => live.close());
    });

  const testGrid = (title, run) =>
    test(`${name}: ${title}`, async () => {
      const grid = await backend.network(GRID);
      await run(grid).finally(() => grid.close());
    });

  /** Defines a test that gets `GRID` with a load of 0 in the north, and a closed breaker on `L1`. */
  const testInputs = (title, run) =>
    test(`${name}: ${title}`, async () => {
      const grid = await backend.network({ ...GRID, inputs: INPUTS });
      await run(grid).finally(() => grid.close());
    });

  const flowsOf = async grid => valuesOf((await grid.outputs({ names: ['L1', 'L2, old', 'G'] })).outputs);
  const inputValues = async (system, options) =>
    (await system.inputs(options)).inputs.map(({ name, value }) => [name, value]);

  testInputs('inputs add to b and scale edges, and setting one again changes nothing', async grid => {
    assertClose(await flowsOf(grid), [2, 1, 4]);
    await Promise.all([grid.setInputs({ load: 1.5 }), grid.setInputs({ load: 1.5 })]);
    assertClose(await flowsOf(grid), [1, 0.5, 2.5]);

    await grid.setInputs({ 'CB 1, north': 0, load: 2 });
    assertClose(await flowsOf(grid), [0, 1, 2]);
    assert.deepEqual(await inputValues(grid, { names: ['load', 'CB 1, north'] }), [
      ['load', 2],
      ['CB 1, north', 0],
    ]);
    assert.deepEqual(await inputValues(grid, { state: 'doubtful' }), []);
    assert.deepEqual([(await grid.read()).doubtfulInputs, (await grid.outputs()).doubtfulInputs], [0, 0]);
  });

  testInputs('other edits change the own values, from which a copy of the network is built', async grid => {
    grid.setInputs({ 'CB 1, north': 0, load: 2 });
    grid.set('north', 8);
    grid.setEdge('L1', { weight: 5 });
    assertClose(await flowsOf(grid), [0, 6, 7]);

    const definition = await grid.readNetwork();
    assert.deepEqual([definition.b[0], definition.edges[0].weight], [8, 5]);
    assert.deepEqual(definition.inputs, [
      { name: 'CB 1, north', value: 0, edges: ['L1'] },
      { name: 'load', value: 2, b: { north: -1 }, minReporters: 2 },
    ]);

    const copy = await backend.network(definition);
    await copy.setInputs({ 'CB 1, north': 1 });
    assertClose(await flowsOf(copy), [5, 1, 7]);
    await copy.close();
  });

  testInputs('a late value is skipped, but not the other values of its update', async grid => {
    grid.setInputs({ 'CB 1, north': 0 }, { time: new Date(2000) });
    grid.setInputs({ 'CB 1, north': 1, load: 2 }, { time: 1000 });
    grid.setInputs({ load: 9 }, { time: 999 });
    assertClose(await flowsOf(grid), [0, 1, 2]);
    assert.deepEqual((await grid.inputs({ names: ['CB 1, north'] })).inputs, [
      { name: 'CB 1, north', value: 0, time: new Date(2000), state: 'good', reporters: [] },
    ]);

    await rejects(grid.setInputs({ load: 1 }, { time: Date.now() + 3_600_000 }), weir.InvalidOption, 'invalid-request');
    await rejects(grid.setInputs({ load: 1, lod: 1 }, { time: 9000 }), weir.InvalidSystem, 'unknown-name');
    await grid.setInputs({ load: 1 }, { time: 1001 });
    assertClose(await flowsOf(grid), [0, 2, 3]);

    grid.removeInputs('load');
    grid.addInputs(INPUTS[0]);
    grid.setInputs({ load: 2.5 }, { time: 1 });
    assertClose(await flowsOf(grid), [0, 0.5, 1.5]);
  });

  testInputs('a redefinition with a value sets its input', async grid => {
    const timeOf = async name => (await grid.inputs({ names: [name] })).inputs[0].time;
    await grid.setInputs({ load: 1 }, { time: 2000 });
    await grid.addInputs([INPUTS[0], { name: 'solar', value: 1 }]);
    assert.deepEqual([await timeOf('load'), await timeOf('solar')], [new Date(2000), undefined]);

    await grid.addInputs([...INPUTS, { name: 'solar' }].map(input => ({ ...input, value: 0 })));
    for (const name of ['load', 'CB 1, north', 'solar']) assert.ok((await timeOf(name)) > new Date(2000), name);
    await grid.setInputs({ load: 9 }, { time: 1000 });
    assert.deepEqual(await inputValues(grid, { names: ['load'] }), [['load', 0]]);
  });

  testInputs('a definition keeps its expected value, and other values still apply', async grid => {
    await grid.addInputs({ ...INPUTS[0], expected: 0 });
    await grid.setInputs({ load: 1.5 });
    assertClose(await flowsOf(grid), [1, 0.5, 2.5]);
    assert.equal((await grid.readNetwork()).inputs.find(({ name }) => name === 'load').expected, 0);
  });

  testInputs('a value from a correct clock replaces one from a fast clock', async grid => {
    await grid.setInputs({ load: 1 }, { time: Date.now() + 240_000 });
    await grid.setInputs({ load: 2 }, { time: Date.now() + 120_000 });
    assertClose(await flowsOf(grid), [4 / 3, 2 / 3, 3]);

    // A value that takes two seconds to arrive no longer counts as from a correct clock.
    for (let attempt = 0; attempt < 10; attempt++) await grid.setInputs({ load: 3 }, { time: Date.now() });
    assertClose(await flowsOf(grid), [0, 0, 1]);
  });

  testInputs('cases and sensitivities take inputs', async grid => {
    const cases = [
      { setInputs: [[{ 'CB 1, north': 0 }], [{ load: 1 }]] },
      { addInputs: [[{ name: 'solar', b: { spur: 2 } }]], setInputs: [[{ solar: 3 }]] },
      { removeInputs: [['CB 1, north']], removeEdge: [['L1']] },
      { setInputs: [[{ unknown: 1 }]] },
    ];
    const results = await grid.whatIf(cases, { report: { outputs: ['L2, old', 'G'] } });
    assertClose(valuesOf(results.flatMap(({ values }) => values)), [2, 3, 1, 10, 3, 4]);
    assert.equal(results[3].error.code, 'unknown-name');
    assertClose(await flowsOf(grid), [2, 1, 4]);

    // With the breaker at t, L2 carries (3 − load) / (1 + 2t).
    const { inputs } = await grid.sensitivities('L2, old');
    assert.deepEqual(
      inputs.map(({ input }) => input),
      ['CB 1, north', 'load'],
    );
    assertClose(
      inputs.map(({ derivative }) => derivative),
      [-2 / 3, -1 / 3],
    );
  });

  testInputs('invalid inputs are rejected, and change nothing', async grid => {
    const before = await grid.readNetwork();
    const matrix = { rows: [0], cols: [0, 1], values: [1] };
    for (const [call, code] of [
      [() => grid.setInputs({ load: NaN }), 'invalid-costs'],
      [() => grid.setInputs(new Map([['load', 1]])), 'invalid-costs'],
      [() => grid.setInputs({ '': 1 }), 'invalid-costs'],
      [() => grid.addInputs({ name: 'new', edge: 'L1' }), 'invalid-costs'],
      [() => grid.addInputs({ name: 'new', matrix }), 'invalid-costs'],
      [() => grid.addInputs({ name: 'new', minReporters: 70_000 }), 'invalid-costs'],
      [() => grid.addInputs([{ name: 'new' }, { name: 'other', b: { nowhere: 1 } }]), 'unknown-name'],
      [() => grid.removeInputs('load', 'CB 1, north'), 'invalid-costs'],
      [() => grid.removeEdge('L1'), 'invalid-costs'],
      [() => grid.inputs({ names: ['lod'] }), 'unknown-name'],
      [() => backend.network({ ...GRID, inputs: [{ name: 'new', value: '1' }] }), 'invalid-system'],
    ]) {
      await rejects(call(), weir.InvalidSystem, code);
    }

    for (const call of [
      () => grid.setInputs({ load: 1 }, { time: new Date(NaN) }),
      () => grid.setInputs({ load: 1 }, { time: Date.now() / 1000 }),
      () => grid.setInputs({ load: 1 }, { timestamp: 1 }),
      () => grid.inputs({ state: 'stale' }),
      () => grid.whatIf([{ setInputs: [[{ load: 1 }, { time: 1 }]] }]),
    ]) {
      await rejects(call(), weir.InvalidOption, 'invalid-request');
    }
    assert.deepEqual(await grid.readNetwork(), before);
  });

  const gain = { name: 'gain', value: 2, matrix: { rows: [0], cols: [0], values: [1.5] }, b: { 1: 3 } };
  testLive('inputs add to A, which reads as its own values', [A, b, { inputs: [gain] }], async live => {
    // [[7, -1], [-1, 3]] x = [3, 8]
    assertClose((await live.read()).x, [0.85, 2.95]);
    const own = await live.readSystem();
    assert.deepEqual([...own.A.values, ...own.b], [...A.flat(), ...b]);

    await rejects(live.replace(A, b), weir.InvalidSystem, 'invalid-system');
    await live.removeInputs(['gain']);
    assertClose((await live.read()).x, [1, 1]);
  });

  testLive('a system gets its first input later, and is then not replaced', [A, b], async live => {
    assert.deepEqual(await inputValues(live), []);
    await rejects(live.addInputs({ name: 'far', b: { 2: 1 } }), weir.InvalidSystem, 'invalid-costs');
    await live.replace(A, b);

    live.addInputs({ name: '__proto__', b: { 0: 1 } });
    live.setInputs({ ['__proto__']: 11 });
    await rejects(live.replace(A, b), weir.InvalidSystem, 'invalid-system');
    assertClose((await live.read()).x, [4, 2]);
    assert.deepEqual(await inputValues(live), [['__proto__', 11]]);
  });

  testGrid('a network has flows, and takes updates by name', async grid => {
    assertClose(valuesOf((await grid.outputs()).outputs), [2, 1, 1, 4, 1]);

    grid.setEdge('L1', { weight: 0 });
    grid.add(['north', 2], [1, 0]);
    const {
      version,
      outputs: [line],
    } = await grid.outputs({ names: ['L2, old'] });
    assertClose([version, line.value, line.loading], [2, 4, 4 / 1.5]);
    assert.ok(line.state === 'violated' && Math.abs(line.value - 4) <= line.errorBound);

    const { edges, b } = await grid.readNetwork();
    assert.deepEqual(
      [edges[0], [...b]],
      [{ name: 'L1', from: 0, to: 1, weight: 0, shift: 0, offset: 0, min: -2.5, max: 2.5 }, [4, 0, 1]],
    );

    await grid.setEdge('S', { weight: 0 });
    assertClose(valuesOf((await grid.outputs({ names: ['G'] })).outputs), [4]);
  });

  testGrid('a new shift moves flow to a parallel edge', async grid => {
    await grid.setEdge('L1', { weight: 1, shift: 1 });
    assertClose(valuesOf((await grid.outputs({ names: ['L1', 'L2, old'] })).outputs), [1, 2]);
  });

  test(`${name}: a misspelled option gets the nearest name`, async () => {
    await assert.rejects(backend.live(A, b, { tolerence: 1e-6 }), /did you mean tolerance\?/);
    await assert.rejects(backend.live(A, b, { flavor: 1 }), /one of .*tolerance/);
    assert.throws(() => weir.connect(server.url, { retryTimeout: 1 }), /did you mean retryTimeoutMs\?/);
  });

  testGrid('invalid input to a network is rejected', async grid => {
    await rejects(grid.setEdge('L9', { weight: 0 }), weir.InvalidSystem, 'unknown-name');
    await rejects(grid.add('nort', 1), weir.InvalidSystem, 'unknown-name');
    await rejects(grid.outputs({ names: ['L9'] }), weir.InvalidSystem, 'unknown-name');
    await rejects(grid.setEdge('L1', { weight: NaN }), weir.InvalidSystem, 'invalid-costs');
    await rejects(grid.set({ row: 0, col: 0 }, 1), weir.InvalidSystem, 'invalid-costs');
    await rejects(grid.replace(A, b), weir.InvalidSystem, 'invalid-system');
    await rejects(grid.sensitivities('L1', { largest: 0 }), weir.InvalidOption, 'invalid-request');
    await rejects(grid.readSystem(), weir.InvalidOption, 'invalid-request');
    await rejects(grid.whatIf('each_edge', { report: 'all' }).next(), weir.InvalidOption, 'invalid-request');

    for (const change of [{ to: undefined }, { max: 1 }, { rating: 1 }, { name: '\ud800' }]) {
      await rejects(
        backend.network({ ...GRID, edges: [{ ...GRID.edges[0], ...change }] }),
        weir.InvalidSystem,
        'invalid-system',
      );
    }

    assert.equal((await grid.read()).version, 0);
  });

  testGrid('screening finds overloads and islands, and changes nothing', async grid => {
    const results = await grid.whatIf('each_edge');
    assert.deepEqual(
      results.map(result => result.name),
      ['L1', 'L2, old', 'S', 'G'],
    );
    assert.deepEqual(
      results.slice(0, 3).map(result => result.values.map(({ name }) => name)),
      [['L2, old'], ['L1'], []],
    );
    assertClose([results[0].values[0].value, results[0].values[0].base], [3, 1]);
    assert.deepEqual(results[2].islands, [{ unknowns: ['spur'], count: 1, imbalance: 1, balanced: false }]);
    assert.equal((await grid.read()).version, 0);
  });

  test(`${name}: the outputs of an inconsistent matrix fail until it is solvable`, async () => {
    const live = await backend.live(A, b, { outputs: [{ name: 'sum', indices: [0, 1], values: [1, 1] }] });
    await live.set({ row: 1, col: 1 }, 0.25);
    await rejects(live.outputs(), weir.SolveError, 'singular');
    await live.set({ row: 1, col: 1 }, 3);
    assertClose(valuesOf((await live.outputs()).outputs), [2]);
    await live.close();
  });

  testGrid('screening counts the violations and unchecked limits that exist without any case', async grid => {
    const counts = async () =>
      (await grid.whatIf([{}])).map(result => [result.violations, result.baseViolations, result.baseUndetermined]);
    assert.deepEqual(await counts(), [[0, 0, 0]]);
    await grid.set('north', 4.2);
    assert.deepEqual(await counts(), [[0, 1, 0]]);
    await grid.setEdge('G', { weight: 0 });
    assert.deepEqual(await counts(), [[0, 0, 3]]);
  });

  testGrid('an invalid case is reported in its place, and a query can be aborted', async grid => {
    const storm = {
      name: 'storm',
      setEdge: [['L1', { weight: 1 }]],
      add: [
        ['north', 1],
        ['spur', 9],
      ],
      set: [['spur', 2]],
    };
    const [invalid, valid] = await grid.whatIf([{ add: [['west', 1]] }, storm], { report: { outputs: 'all' } });
    assert.deepEqual(
      [invalid.error.code, valid.index, valid.name, valid.violations],
      ['unknown-name', 1, 'storm', null],
    );
    assertClose(valuesOf(valid.values), [2, 2, 2, 6, 2]);

    const controller = new AbortController();
    const results = grid.whatIf('each_edge', { signal: controller.signal });
    await results.next();
    controller.abort();
    await assert.rejects(results.next(), { name: 'AbortError' });
  });

  testLive(
    'a matrix with labels has outputs and sensitivities',
    [A, b, { labels: ['u', 'v'], outputs: [{ name: 'y', indices: ['u'], values: [11] }] }],
    async live => {
      const { output, b } = await live.sensitivities('y', { largest: 1 });
      assert.deepEqual(
        b.map(entry => entry.unknown),
        ['u'],
      );
      assertClose([output.value, b[0].derivative], [11, 3]);
    },
  );

  testGrid('a watch reports violations, with a dead band', async grid => {
    const alerts = grid.watch({ deadBand: 0.2 });
    const flows = grid.watch({ names: ['G'] });
    const violated = async () => (await alerts.next()).value.outputs.map(({ name }) => name);
    assert.deepEqual(await violated(), []);
    await grid.set('north', 4.2);
    assert.deepEqual(await violated(), ['L1']);
    const cleared = alerts.next();
    await grid.set('north', 3.6);
    assertClose(valuesOf((await next(flows, reading => reading.version === 2)).outputs), [4.6]);
    await grid.set('north', 3);
    const { version, outputs } = (await cleared).value;
    assert.deepEqual([version, statesOf(outputs)], [3, { L1: 'within' }]);
    await Promise.all([alerts.return(), flows.return()]);
  });

  testGrid('a watch reports only changes, including the removal of an edge', async grid => {
    const alerts = grid.watch();
    const flows = grid.watch({ names: ['S'] });
    const changes = async () => statesOf((await alerts.next()).value.outputs);

    await grid.set('north', 4.2);
    assert.deepEqual(await changes(), { L1: 'violated' });
    await grid.set('spur', 6);
    assert.deepEqual(await changes(), { S: 'violated' });

    await flows.next();
    await grid.removeNode('spur');
    assert.deepEqual(await changes(), { S: 'within' });
    await rejects(
      next(flows, () => false),
      weir.InvalidSystem,
      'unknown-name',
    );
    await alerts.return();
  });

  testGrid('cases add and remove nodes and edges, and count violations', async grid => {
    await grid.set('north', 4.2);
    const detour = ['north', 'south'].map(to => [{ from: 'west', to, weight: 2 }]);
    const results = await grid.whatIf([
      {},
      { removeEdge: [['L1']] },
      { addNode: [['west']], addEdge: detour },
      { removeNode: [['west']] },
    ]);
    const counts = some => ({ new: 0, worse: 0, remaining: 0, relieved: 0, ...some });
    assert.deepEqual(
      results.map(result => result.violationCounts),
      [...[{ remaining: 1 }, { new: 1, relieved: 1 }, { relieved: 1 }].map(counts), null],
    );

    assertClose(valuesOf((await grid.whatIf([{}], { report: { entries: ['south'] } }))[0].values), [1.3]);
    assertClose(
      valuesOf((await grid.whatIf([{ add: [['south', 1]] }], { report: { largestMoves: 1 } }))[0].values),
      [6.2],
    );
  });

  testGrid('setLimits replaces both limits of edges and outputs', async grid => {
    const read = async name => {
      const { outputs } = await grid.outputs({ names: [name] });
      const [{ state, min, max }] = outputs;
      return { state, min: min ?? null, max: max ?? null };
    };

    // L1 carries 2, and S and the spread are 1.
    await grid.setLimits(['L1', 'spread'], { limit: 1.5 });
    assert.deepEqual(await read('L1'), { state: 'violated', min: -1.5, max: 1.5 });
    assert.deepEqual(await read('spread'), { state: 'within', min: -1.5, max: 1.5 });

    await grid.setLimits({ from: 'spur', to: 'south' }, { min: 2, max: 3 });
    assert.deepEqual(await read('S'), { state: 'violated', min: 2, max: 3 });

    await grid.setLimits('S', { max: 3 });
    assert.deepEqual(await read('S'), { state: 'within', min: null, max: 3 });

    await grid.setLimits('L1', {});
    assert.deepEqual(await read('L1'), { state: 'within', min: null, max: null });
  });

  testGrid('a grounded node stays at its potential and absorbs flow', async grid => {
    const potentialsOf = async names => {
      const { x, labels } = await grid.read();
      return names.map(name => x[labels.indexOf(name)]);
    };

    // The 4 units that reach the south leave it as 4 · south + 4 · (south − 2).
    await grid.addGroundedNode(['sea', 'lake'], [2, 7]);
    await grid.addEdge({ name: 'T', from: 'south', to: 'sea', weight: 4 });
    assertClose(await potentialsOf(['north', 'south', 'sea', 'lake']), [2.5, 1.5, 2, 7]);
    assertClose(valuesOf((await grid.outputs({ names: ['G', 'T'] })).outputs), [6, -2]);

    // Another 4 · south flows to the earth.
    await grid.addGroundedNode('earth');
    await grid.addEdge({ from: 'south', to: 'earth', weight: 4 });
    assertClose(await potentialsOf(['south', 'earth']), [1, 0]);
  });

  testGrid('cases set limits and add grounded nodes', async grid => {
    const before = await grid.readNetwork();

    const [derated] = await grid.whatIf([{ setLimits: [['L1', { limit: 1.5 }]] }]);
    assert.deepEqual(statesOf(derated.values), { L1: 'violated' });
    assertClose([derated.values[0].value, derated.values[0].max], [2, 1.5]);

    // The 4 units that reach the south leave it as 4 · south + 4 · (south − 2).
    const tie = {
      addGroundedNode: [['sea', 2]],
      addEdge: [[{ from: 'south', to: 'sea', weight: 4 }]],
      setLimits: [['G', { max: 5 }]],
    };
    const [tied] = await grid.whatIf([tie], { report: { outputs: ['G'] } });
    assert.deepEqual(statesOf(tied.values), { G: 'violated' });
    assertClose([tied.values[0].value, tied.values[0].base], [6, 4]);

    assert.deepEqual(await grid.readNetwork(), before);
  });

  testGrid('invalid limits and grounded nodes are rejected, and change nothing', async grid => {
    const before = await grid.readNetwork();
    for (const [code, method, ...call] of [
      ['unknown-name', 'setLimits', ['L1', 'L9'], { limit: 1 }],
      ['invalid-costs', 'setLimits', -1, { limit: 1 }],
      ['invalid-costs', 'setLimits', 'L1'],
      ['invalid-costs', 'setLimits', 'L1', 2],
      ['invalid-costs', 'setLimits', 'L1', []],
      ['invalid-costs', 'setLimits', 'L1', new Map([['max', 1]])],
      ['invalid-costs', 'setLimits', 'L1', Promise.resolve({ limit: 1 })],
      ['invalid-costs', 'setLimits', 'L1', { rating: 2 }],
      ['invalid-costs', 'setLimits', 'L1', { max: NaN }],
      ['invalid-costs', 'setLimits', 'L1', { limit: 2, max: 3 }],
      ['invalid-costs', 'setLimits', 'L1', { min: 2, max: 1 }],
      ['invalid-costs', 'addGroundedNode', ['sea', 'north']],
      ['invalid-costs', 'addGroundedNode', 7],
      ['invalid-costs', 'addGroundedNode', 'sea', 'lake'],
      ['invalid-costs', 'addGroundedNode', 'sea', Infinity],
      ['invalid-costs', 'addGroundedNode', ['sea', 'lake'], [1]],
    ]) {
      await rejects(grid[method](...call), weir.InvalidSystem, code);
    }

    assert.deepEqual(await grid.readNetwork(), before);
  });

  testGrid('an invalid item rejects a whole structural update', async grid => {
    const before = await grid.readNetwork();
    const edge = { from: 'north', to: null, weight: 1 };
    for (const [code, method, ...call] of [
      ['invalid-costs', 'addNode', ['west', 'north']],
      ['invalid-costs', 'addNode', 7],
      ['invalid-costs', 'addNode', ''],
      ['invalid-costs', 'addNode', 'é'.repeat(129)],
      ['invalid-costs', 'addEdge', { ...edge, min: 2, max: 1 }],
      ['unknown-name', 'removeNode', ['spur', 'west']],
      ['invalid-costs', 'removeNode', 'north'],
      ['unknown-name', 'addEdge', [edge, { ...edge, to: 'west' }]],
      ['invalid-costs', 'addEdge', [edge, edge]],
      ['unknown-name', 'removeEdge', ['S', { from: 'north', to: 'south' }]],
      ['invalid-costs', 'removeEdge', 'L1', 'S'],
      ['unknown-name', 'setEdge', ['L1', 'L9'], { weight: 0 }],
      ['invalid-costs', 'setEdge', ['L1', 'S'], { weight: [0] }],
    ]) {
      await rejects(grid[method](...call), weir.InvalidSystem, code);
    }

    await rejects(grid.states({ indices: ['west'] }).next(), weir.InvalidSystem, 'unknown-name');

    await Promise.all([grid.addNode([]), grid.removeNode([]), grid.addEdge([]), grid.removeEdge([])]);
    assert.deepEqual(await grid.readNetwork(), before);
  });

  testGrid('a new node is an island until it is connected, also for a late subscriber', async grid => {
    await grid.read();
    await grid.addNode('west', 2);
    await rejects(grid.read(), weir.SolveError, 'singular');
    let connecting;
    for await (const { x, size, error, converged } of grid.states({ indices: ['west', 3] })) {
      assert.equal(size, 4);
      if (converged) return assertClose(x, [2, 2]);
      if (!error) continue;
      connecting ??= grid.addEdge({ from: 'west', to: null, weight: 1 });
      await connecting;
    }
  });

  testLive('a matrix with labels gains and loses nodes', [A, b, { labels: ['u', 'v'] }], async live => {
    live.addNode('w', 5);
    live.set({ row: ['w', 'w'], col: ['w', 'v'] }, [2, -1.5]);
    live.removeNode('u');
    const { x, labels } = await live.read();
    assertClose(x, [0, 2 / 3, 3]);
    assert.deepEqual([labels, live.size], [['', 'v', 'w'], 3]);
  });

  test(`${name}: random structural updates match a solve from scratch`, async () => {
    let seed = 1;
    const random = count => {
      seed = (seed * 48271) % (2 ** 31 - 1);
      return seed % count;
    };
    const pick = list => list[random(list.length)];
    const edge = (from, to) => ({ from, to, weight: 1 + random(4), shift: random(3), offset: random(2) });
    const followed = ['70', 'a, b'];
    const pool = [...followed, ...Array.from({ length: 50 }, (_, k) => `n${k}`)];
    const nodes = new Map([
      ['source', 0],
      ['70', 1],
      ['a, b', 2],
    ]);
    const ground = { node: 'source', potential: 5 };
    let edges = followed.map(label => edge(label, 'source'));
    const grid = await backend.network(
      { labels: [...nodes.keys()], b: [...nodes.values()], ground, edges },
      { tolerance: 1e-12 },
    );
    const clients = [grid, backend === weir ? grid : await backend.open(grid.id)];
    const all = grid.states();
    const some = grid.states({ indices: followed });
    await Promise.all([all.next(), some.next()]);

    const toggleNode = async (client, label) => {
      edges = edges.filter(({ from, to }) => from !== label && to !== label);
      if (nodes.delete(label)) return client.removeNode(label);
      edges.push(
        edge(label, pick(['source', null])),
        ...(nodes.size > 1 ? [edge(pick([...nodes.keys()].slice(1)), label)] : []),
      );
      nodes.set(label, random(9) - 4);
      await Promise.all([
        client.addNode(label, nodes.get(label)),
        client.addEdge(edges.filter(edge => edge.from === label || edge.to === label)),
      ]);
    };
    for (let step = 0; step < 150; step++) {
      const client = pick(clients);
      const absent = pool.filter(label => !nodes.has(label));
      for (let count = 1 + random(2); count--;)
        await toggleNode(client, pick(pick([followed, pool, [...absent, 'n0']])));
      const chosen = edges.filter(({ to }) => to && to !== 'source' && !random(8));
      const ends = chosen.map(({ from, to }) => ({ from, to }));
      if (step % 5) {
        for (const edge of chosen) edge.weight = 1 + random(4);
        await client.setEdge(ends, { weight: chosen.map(edge => edge.weight) });
      } else {
        await client.removeEdge(ends);
        edges = edges.filter(edge => !chosen.includes(edge));
      }

      const expected = potentials(nodes, edges, ground);
      const solution = await grid.read();
      const isCurrent = state => state.converged && state.version === solution.version;
      for (const { x, labels } of [solution, await next(all, isCurrent)]) {
        assert.deepEqual(labels.filter(Boolean).sort(), [...nodes.keys()].sort());
        assertClose(
          x,
          labels.map(label => expected.get(label) ?? 0),
        );
      }
      const { x, labels } = await next(some, isCurrent);
      assert.deepEqual(
        labels,
        followed.map(label => (nodes.has(label) ? label : '')),
      );
      for (const [k, label] of labels.entries()) {
        if (label) assertClose([x[k]], [expected.get(label)]);
        else assert.equal(x[k], NaN);
      }
    }
    const copy = await backend.network(await grid.readNetwork());
    const { x, labels } = await grid.read();
    assert.ok(x.length > 32 && labels.includes(''));
    assertClose((await copy.read()).x, x);
    await Promise.all([copy, ...clients].map(system => system.close()));
  });

  test(`${name}: every matrix layout gives the solution with a true bound`, async () => {
    const values = new Float64Array([4, 1, 2, 3]);
    for (const matrix of [
      [
        [4, 1],
        [2, 3],
      ],
      [new Float32Array([4, 1]), new Int32Array([2, 3])],
      { size: 2, values: [3, 1, 2, 3, 1], rowIndices: [0, 0, 1, 1, 0], colIndices: [0, 1, 0, 1, 0] },
      { size: 2, values, rowPointers: new Int32Array([0, 2, 4]), colIndices: new Uint16Array([0, 1, 0, 1]) },
      { size: 2, values: [4, 2, 1, 3], colPointers: [0, 2, 4], rowIndices: [0, 1, 0, 1] },
    ]) {
      const { x, errorBound, errorBoundKind, method } = await backend.solve(matrix, [6, 8]);
      assert.ok(x instanceof Float64Array && errorBound < 1e-7);
      assert.ok(Math.abs(x[0] - 1) <= errorBound && Math.abs(x[1] - 2) <= errorBound);
      assert.deepEqual([errorBoundKind, method], ['proven', 'direct']);
    }
  });

  test(`${name}: options take effect`, async () => {
    const system = laplacian(20);
    const exact = await backend.solve(...system, { method: 'cg', preconditioner: 'none' });
    assertSolves(...system, exact.x);
    const loose = await backend.solve(...system, { method: 'cg', preconditioner: 'none', tolerance: 0.1 });
    const warm = await backend.solve(...system, { method: 'cg', x0: exact.x, tolerance: 1e-6 });
    assert.ok(warm.iterations < loose.iterations && loose.iterations < exact.iterations);
    await rejects(backend.solve(...system, { method: 'jacobi', maxIterations: 3 }), weir.SolveError, 'max-iterations');
  });

  test(`${name}: invalid input has the codes of the HTTP API`, async () => {
    const coo = { size: 2, values: [1, 1], rowIndices: [0, 1], colIndices: [0, 1] };
    for (const system of [
      [[[1, 2]], [1]],
      [A, [1]],
      [A, [1, NaN]],
      [A, ['1', 2]],
      [A],
      [null, b],
      [[], []],
      [
        [
          [1, Infinity],
          [0, 1],
        ],
        b,
      ],
      [{ ...coo, colIndices: [0, 2] }, b],
      [{ ...coo, colIndices: [0, -1] }, b],
      [{ ...coo, colIndices: [0, 0.5] }, b],
      [{ ...coo, values: [1] }, b],
      [{ ...coo, size: undefined }, b],
      [{ size: 2, values: [1, 1], rowPointers: [0, 2, 1], colIndices: [0, 1] }, b],
    ]) {
      await rejects(backend.solve(...system), weir.InvalidSystem, 'invalid-system');
    }

    for (const options of [
      { tolerance: -1 },
      { method: 'magic' },
      { rtol: 1 },
      { maxIterations: 0.5 },
      { x0: [1] },
      { method: '\ud800' },
    ]) {
      await rejects(backend.solve(A, b, options), weir.InvalidOption, 'invalid-request');
    }

    await rejects(
      backend.solve(
        [
          [1, 2],
          [0, 1],
        ],
        b,
        { method: 'cg' },
      ),
      weir.SolveError,
      'unsuitable-method',
    );
    await rejects(
      backend.solve(
        [
          [1, -1],
          [-1, 1],
        ],
        [1, 0],
      ),
      weir.SolveError,
      'singular',
    );
  });

  test(`${name}: a consistent singular system names its undetermined unknowns`, async () => {
    const { x, undetermined } = await backend.solve(
      [
        [1, -1, 0],
        [-1, 1, 0],
        [0, 0, 2],
      ],
      [1, -1, 4],
    );
    assertClose([x[0] - x[1], x[2]], [1, 2]);
    assert.deepEqual(
      undetermined.map(({ freedom, unknowns }) => [freedom, unknowns]),
      [['constant', [0, 1]]],
    );
  });

  test(`${name}: a signal cancels a solve`, async () => {
    const slow = { method: 'jacobi', damping: 0.001, maxIterations: 1e9 };
    await assert.rejects(backend.solve(...laplacian(60), { ...slow, signal: AbortSignal.timeout(100) }), {
      name: 'TimeoutError',
    });
    await assert.rejects(backend.solve(A, b, { signal: AbortSignal.abort() }), { name: 'AbortError' });
  });

  testLive(
    'an entry of A that cancels becomes exactly 0',
    [
      [
        [4, 0.1],
        [0, 2],
      ],
      [0, 2],
    ],
    async live => {
      live.add({ row: 0, col: 1 }, 0.2);
      live.add({ row: 0, col: 1 }, -0.3);
      const system = await live.readSystem();
      assert.deepEqual(
        [...system.A.values].filter(value => value !== 0),
        [4, 2],
      );
    },
  );

  testLive('updates apply in order without being awaited', [A, b], async live => {
    const values = [2];
    live.set(0, 5);
    live.add([0], values);
    values[0] = 100;
    live.set({ row: 1, col: 1 }, 2);
    live.add({ row: [1], col: [1] }, 2);

    const { x, version } = await live.read();
    assertClose(x, [2, 1]);
    assert.equal(version, 4);

    const system = await live.readSystem();
    assert.deepEqual(
      [[...system.A.values], [...system.A.rowPointers], [...system.b]],
      [
        [4, -1, -1, 4],
        [0, 2, 4],
        [7, 2],
      ],
    );
  });

  testLive('later calls do not overtake a read or `close`', laplacian(100), async live => {
    const calls = [
      live.read().catch(error => error),
      live.replace(A, b),
      live.close(),
      rejects(live.add(0, 1), weir.Closed, 'closed'),
    ];
    const [solution] = await Promise.all(calls);
    // A slow server may let the later calls pass.
    if (backend === weir) assertSolves(...laplacian(100), solution.x);
  });

  testLive('a loop of short calls lets timers run', [A, b], async live => {
    let hasFired = false;
    setTimeout(() => {
      hasFired = true;
    });
    for (let step = 0; step < 20_000 && !hasFired; step++) await live.add(0, 1).then(() => live.read());
    assert.ok(hasFired);
  });

  testLive('a rejected update changes nothing and affects no other', [A, b], async live => {
    const outcomes = [
      live.add([0, 2], 1),
      live.add(0, 11),
      live.set({ row: 0, col: 7 }, 1),
      live.add(0, NaN),
      live.add([0], [1, 2]),
      live.set(0, 1, 5),
    ];
    await Promise.all(
      outcomes.map((outcome, i) => (i === 1 ? outcome : rejects(outcome, weir.InvalidSystem, 'invalid-costs'))),
    );
    await rejects(live.replace([[1]], [1, 2]), weir.InvalidSystem, 'invalid-system');
    assertClose((await live.read()).x, [4, 2]);
  });

  testLive('a long loop of updates stays solved', laplacian(15), async live => {
    const [matrix, rhs] = laplacian(15);
    for (let step = 0; step < 200; step++) {
      const row = (step * 37) % rhs.length;
      const entry = matrix.rowIndices.indexOf(row);
      live.add(row, Math.sin(step));
      rhs[row] += Math.sin(step);
      if (step % 5 === 0) live.set({ row, col: row }, (matrix.values[entry] += 0.25));
      assertSolves(matrix, rhs, (await live.read()).x);
    }
  });

  testLive('states follow updates, a singular version and a replacement', [A, b], async live => {
    const states = live.states();
    const second = live.states({ indices: [1] });
    assertClose((await next(states, state => state.converged)).x, [1, 1]);
    await live.add(0, 11);
    const state = await next(states, candidate => candidate.converged && candidate.version === 1);
    assertClose(state.x, [4, 2]);
    assert.ok(state.errorBound < 1e-6);
    assertClose((await next(second, state => state.converged && state.version === 1)).x, [2]);
    await second.return();

    await live.set({ row: [0, 1], col: [0, 1] }, 1);
    assert.equal((await next(states, state => state.error)).error.code, 'singular');
    await rejects(live.read(), weir.SolveError, 'singular');
    await live.replace(
      [
        [2, 0, 0],
        [0, 2, 0],
        [0, 0, 2],
      ],
      [2, 4, 6],
    );
    const replaced = await next(states, state => state.converged && state.size === 3);
    assertClose(replaced.x, [1, 2, 3]);
    assert.deepEqual([replaced.error, live.size], [undefined, 3]);
    assertClose(state.x, [4, 2]);
    await states.return();
  });

  testLive('a slow consumer skips states', [A, b], async live => {
    const states = live.states();
    await next(states, state => state.converged);
    for (let step = 0; step < 50; step++) {
      live.add(0, 1);
      await live.read();
    }
    let count = 0;
    await next(states, state => ++count && state.converged && state.version === 50);
    assert.ok(count < 10, `${count} states`);
    await states.return();
  });

  testLive('states end with a signal, an unknown index or close', [A, b], async live => {
    const controller = new AbortController();
    const aborted = live.states({ signal: controller.signal });
    await aborted.next();
    controller.abort();
    await assert.rejects(aborted.next(), { name: 'AbortError' });
    await rejects(live.states({ indices: [2] }).next(), weir.InvalidSystem, 'unknown-index');
    for await (const _ of live.states()) await live.close();
    await rejects(live.add(0, 1), weir.Closed, 'closed');
    await rejects(live.read(), weir.Closed, 'closed');
  });
}

test('a what-if response without its final line is an error', async () => {
  const truncating = async (url, request) => {
    const response = await fetch(url, request);
    return url.includes('/what-if') ? new Response((await response.text()).replace(/.*\n$/, '')) : response;
  };
  const grid = await weir.connect(server.url, { key: KEY, fetch: truncating }).network(GRID);
  await rejects(grid.whatIf('each_edge'), weir.ServerError, 'incomplete-response');
  await grid.close();
});

test('connect rejects invalid arguments', () => {
  for (const options of [KEY, { apiKey: KEY }, { key: 'a b' }, { retryTimeoutMs: NaN }]) {
    assert.throws(() => weir.connect(server.url, options), { name: 'InvalidOption' });
  }
  assert.throws(() => weir.connect('ftp://localhost'), { name: 'InvalidOption' });
});

test('SublinearSolver takes the fields of an HTTP request', async () => {
  for (const data of [
    { values: [4, 2, 1, 3], row_indices: [0, 1, 0, 1], col_pointers: [0, 2, 4] },
    { values: [4, 1, 2, 3] },
  ]) {
    const solver = new weir.SublinearSolver(data, 2, 2, [6, 0], { tolerance: 1e-10, max_iterations: 100 });
    solver.add(1, 8);
    assertClose((await solver.read()).x, [1, 2]);
    await solver.close();
  }
  const misnamed = { values: [4, 1, 2, 3], rowIndices: [0, 1, 0, 1], colIndices: [0, 0, 1, 1] };
  assert.throws(() => new weir.SublinearSolver(misnamed, 2, 2, b), { code: 'invalid-system' });
  const invalid = new weir.SublinearSolver({ values: [1], row_indices: [5], col_indices: [0] }, 1, 1, [1]);
  await rejects(invalid.read(), weir.InvalidSystem, 'invalid-system');
});

test('a system too large for 32-bit memory is refused before it is copied', async () => {
  const huge = {
    length: 2e8,
    get 0() {
      throw new Error('an entry was read');
    },
  };
  await rejects(
    weir.solve({ size: 2, values: huge, rowIndices: huge, colIndices: huge }, b),
    weir.SolveError,
    'memory-budget',
  );
});

test('a panic fails its call and its instance, and the next call gets a new one', async () => {
  const { instance } = await import('../src/wasm.js');
  const lost = await weir.live(A, b);
  const module = await instance();
  assert.throws(() => module.call({ type: 'solution', id: 0 }), {
    code: 'internal-error',
    message: /only open systems/,
  });
  await rejects(lost.read(), weir.WeirError, 'internal-error');
  await lost.close();
  assertClose((await weir.solve(A, b)).x, [1, 1]);
});
