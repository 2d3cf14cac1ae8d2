// The jobs with the JavaScript client. A trial takes three lines of JSON from javascript.py, and responds to each:
// its description, the signal to run, and the request for the result. Only the second exchange is timed.

import { once } from 'node:events';
import { createInterface } from 'node:readline';

import { connect } from '../../clients/javascript/src/index.js';

const range = length => Array.from({ length }, (_, index) => index);
const readX = async system => (await system.read()).x;

/** Each job prepares its arguments, and returns the function to time. That returns the numbers to check. */
const JOBS = {
  requests({ system, b, counts }) {
    return async () => {
      let x;
      for (const index of range(counts.requests)) {
        await system.set(index, b[index]);
        x = await readX(system);
      }
      return x;
    };
  },

  batch({ system, b }) {
    return async () => {
      await Promise.all(Array.from(b, (value, index) => system.set(index, value)));
      return readX(system);
    };
  },

  // The client does not use WebSockets, so this is the class of Node.js.
  webSocket({ url, system, b }) {
    return async () => {
      const socket = new WebSocket(`${url.replace('http', 'ws')}/ws/solver`);
      await once(socket, 'open');
      const acknowledged = lastAcknowledgement(socket, b.length - 1);
      for (const [index, value] of b.entries()) {
        const set_costs = { indices: [index], values: [value] };
        socket.send(JSON.stringify({ type: 'cost_update', session_id: system.id, request_id: index, set_costs }));
      }
      await acknowledged;
      socket.close();
      return readX(system);
    };
  },

  reports({ system, b, agentBiases }) {
    const indices = range(b.length);
    const reports = Object.entries(agentBiases).map(([agent, bias]) => [agent, b.map(value => value + bias)]);
    return async () => {
      for (const [agent, values] of reports) await system.report(agent, indices, values);
      return readX(system);
    };
  },

  inputs({ system, b }) {
    const values = Object.fromEntries(Array.from(b, (value, node) => [`load ${node}`, value]));
    return async () => {
      await system.setInputs(values);
      return readX(system);
    };
  },

  bulkUpdate({ system, A }) {
    return async () => {
      await system.set({ row: A.rowIndices, col: A.colIndices }, A.values);
      return readX(system);
    };
  },

  upload({ server, A, b, cleanup }) {
    return async () => readX(cleanup.adopt(await server.live(A, b), system => system.close()));
  },

  uploadNetwork({ server, edges, b, cleanup }) {
    return async () => readX(cleanup.adopt(await server.network({ edges, b }), system => system.close()));
  },

  solve({ server, A, b }) {
    return async () => (await server.solve(A, b)).x;
  },

  read({ system, counts }) {
    return async () => {
      let x;
      for (let count = 0; count < counts.reads; count++) x = await readX(system);
      return x;
    };
  },

  subscribe({ system }) {
    return async () => {
      for await (const state of system.states()) return state.x;
    };
  },

  whatIf({ system, counts }) {
    const cases = range(counts.outages).map(edge => ({ setEdge: [[edge, { weight: 0 }]] }));
    return async () => {
      const results = await system.whatIf(cases, { report: { outputs: range(counts.monitoredEdges) } });
      return results.flatMap(result => result.values.map(output => output.value));
    };
  },
};

function lastAcknowledgement(socket, requestId) {
  return new Promise((resolve, reject) => {
    socket.onclose = ({ code }) => reject(new Error(`the WebSocket was closed with code ${code}`));
    socket.onmessage = ({ data }) => {
      const response = JSON.parse(data);
      if (response.status !== 'accepted') reject(new Error(`an update was not accepted: ${data}`));
      if (response.request_id === requestId) resolve();
    };
  });
}

async function prepare({ job, sessionId, rows, cols, values, b, ...trial }, cleanup) {
  const server = connect(trial.url);
  const system = await server.open(sessionId);
  const A = {
    size: b.length,
    rowIndices: Uint32Array.from(rows),
    colIndices: Uint32Array.from(cols),
    values: Float64Array.from(values),
  };
  return JOBS[job]({ ...trial, server, system, A, b: Float64Array.from(b), cleanup });
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const respond = message => console.log(JSON.stringify(message));

for await (const description of lines) {
  const cleanup = new AsyncDisposableStack();
  const run = await prepare(JSON.parse(description), cleanup);
  respond('ready');

  await lines.next();
  const result = await run();
  respond('done');

  await lines.next();
  await cleanup.disposeAsync();
  respond(Array.from(result));
}
