#!/usr/bin/env node
// Five redundant meters report the loads of the IEEE 118-bus power grid, and a subscriber follows the line flows. One
// meter begins to report false values, and another fails. The median masks the first, and the second expires.
//
//     node clients/javascript/examples/meters.js [--seconds 60] [--fault-after 5] [--certified] [URL…]
//
// Start `weir serve` first. For `--certified`, start `weir cluster --validators`, and pass the URLs of its nodes.

import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { connect } from '../src/index.js';

const SESSION = 'meters';
const METERS = ['meter-a', 'meter-b', 'meter-c', 'meter-d', 'meter-e'];
const FOLLOWED_LINES = ['L8', 'L51', 'L104'];

/** After `--fault-after` seconds, the first reports three times the loads, and the second stops. */
const FAULTY_METER = 'meter-b';
const FAILING_METER = 'meter-d';

const REPORT_PERIOD_MS = 250;
const TIME_TO_LIVE_MS = 2000;
const NOISE = 0.001;

const { values: flags, positionals } = parseArgs({
  options: {
    seconds: { type: 'string', default: '60' },
    'fault-after': { type: 'string', default: '5' },
    certified: { type: 'boolean', default: false },
  },
  allowPositionals: true,
});
const urls = positionals.length ? positionals : ['http://127.0.0.1:3000'];
const duration = Number(flags.seconds);
const faultTime = Number(flags['fault-after']);

/** Downloads the grid, whose edges the server sends as columns. `b` is the net injection of each bus, in MW. */
async function loadGrid() {
  const { labels, vector, edges } = await (await fetch(`${urls[0]}/examples/ieee118.json`)).json();
  const toEdge = (_, index) => Object.fromEntries(Object.keys(edges).map(field => [field, edges[field][index]]));
  return { labels, b: vector, edges: edges.name.map(toEdge) };
}

/** Reports all loads periodically. They swing by 10%, and end at their nominal values. */
async function runMeter(meter, grid, elapsed) {
  const system = await server.open(SESSION);
  const buses = grid.labels.filter((_, bus) => grid.b[bus] < 0);
  const loads = grid.b.filter(injection => injection < 0);
  await system.join(meter);

  for (let time = 0; time < duration; await sleep(REPORT_PERIOD_MS)) {
    time = Math.min(elapsed(), duration);
    if (meter === FAILING_METER && time >= faultTime) return;

    const demand = 1 + 0.1 * Math.sin((2 * Math.PI * time) / duration);
    const bias = meter === FAULTY_METER && time >= faultTime ? 3 : 1;
    const readings = loads.map(load => load * demand * bias * (1 + NOISE * (2 * Math.random() - 1)));
    await system.report(meter, buses, readings);
  }
}

const describeFlows = outputs => outputs.map(({ name, value }) => `${name} ${value.toFixed(1)} MW`).join(', ');

/** Prints the flows once per second, until the system is closed. */
async function followFlows(system, log) {
  for await (const { outputs } of system.watch({ names: FOLLOWED_LINES })) {
    log(describeFlows(outputs));
    await sleep(1000);
  }
}

/** Prints the departures of agents, and each failover, until the system is closed. */
async function followEvents(system, log) {
  const onFrame = frame => {
    if (frame.type === 'agent_changed' && frame.state !== 'active') log(`${frame.node_id} has ${frame.state}`);
    if (frame.type === 'restored') log('the session was restored, on another node if its owner has failed');
  };
  for await (const state of system.states({ indices: [], onFrame })) {
    if (state.error) log(state.error.message);
  }
}

async function printResult(system) {
  const agents = await system.agents();
  const { outputs } = await system.outputs({ names: FOLLOWED_LINES });
  const { verified } = await system.verify();

  console.log(`\nFinal flows: ${describeFlows(outputs)} (${verified ? 'verified' : 'NOT verified'})`);
  for (const { node_id, state, reports, relative_deviation } of agents) {
    const deviation = relative_deviation >= 0 ? `, ${(100 * relative_deviation).toFixed(1)}% from the median` : '';
    console.log(`${node_id}: ${state}, ${reports} reports${deviation}`);
  }

  if (!flags.certified) return;
  const { signatures } = await system.certificate();
  console.log(`Certified by ${signatures.map(({ validator }) => validator).join(', ')}`);
}

const server = connect(urls);
await server.delete(SESSION);

const grid = await loadGrid();
const options = {
  name: SESSION,
  aggregation: 'median',
  agentTimeToLiveMs: TIME_TO_LIVE_MS,
  certified: flags.certified,
};
const system = await server.network(grid, options);
console.log(`Watch it at ${urls.at(-1)}/#session=${SESSION}`);
console.log(`It runs for ${duration} s, and then deletes its session.\n`);

const start = performance.now();
const elapsed = () => (performance.now() - start) / 1000;
const log = text => console.log(`${elapsed().toFixed(1).padStart(5)} s  ${text}`);

const subscribers = Promise.all([followFlows(system, log), followEvents(system, log)]);
await Promise.all(METERS.map(meter => runMeter(meter, grid, elapsed)));

await printResult(system);
await system.close();
await subscribers;
await server.delete(SESSION);
