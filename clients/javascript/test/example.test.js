// Runs examples/meters.js on a server, and on a cluster whose owner is killed. The oracle is a dense solve of the grid.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { startCluster, startServer } from './server.js';

const EXAMPLE = fileURLToPath(new URL('../examples/meters.js', import.meta.url));
const GRID = JSON.parse(readFileSync(new URL('../../../scenarios/systems/ieee118.json', import.meta.url)));

/** Returns the flow of each line at the nominal loads, by Gauss-Jordan elimination. The ground is `null`. */
function nominalFlows({ vector, edges }) {
  const size = vector.length;
  const rows = vector.map(injection => [...new Array(size).fill(0), injection]);
  for (const [edge, weight] of edges.weight.entries()) {
    const ends = [
      [edges.from[edge], 1],
      [edges.to[edge], -1],
    ].filter(([node]) => node !== null);
    for (const [row, rowSign] of ends) {
      for (const [col, colSign] of ends) rows[row][col] += rowSign * colSign * weight;
      rows[row][size] -= rowSign * edges.offset[edge];
    }
  }

  for (const [pivot, pivotRow] of rows.entries()) {
    for (const row of rows.filter(other => other !== pivotRow)) {
      const factor = row[pivot] / pivotRow[pivot];
      for (const [col, value] of pivotRow.entries()) row[col] -= factor * value;
    }
  }

  const angle = node => (node === null ? 0 : rows[node][size] / rows[node][node]);
  const flow = edge => edges.weight[edge] * (angle(edges.from[edge]) - angle(edges.to[edge])) + edges.offset[edge];
  return new Map(edges.name.map((name, edge) => [name, flow(edge)]));
}

/** Runs the example, awaits `onLine` for each line that it prints, and returns its output. */
async function runExample(flags, onLine = () => {}) {
  const child = spawn(process.execPath, [EXAMPLE, '--fault-after', '1', ...flags], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const exited = once(child, 'close');

  let output = '';
  for await (const line of createInterface(child.stdout)) {
    output += `${line}\n`;
    await onLine(line);
  }
  assert.deepEqual(await exited, [0, null], output);
  return output;
}

function assertStory(output) {
  const expected = nominalFlows(GRID);
  const flowsOf = line => [...line.matchAll(/(L\d+) (\S+) MW/g)].map(([, name, flow]) => flow / expected.get(name));

  const [finalLine] = output.match(/^Final flows: .* \(verified\)$/m);
  assert.equal(flowsOf(finalLine).filter(ratio => Math.abs(ratio - 1) < 0.01).length, 3, output);
  // The false values are three times the loads, which themselves swing by 10%.
  assert.ok(flowsOf(output).length > 9 && flowsOf(output).every(ratio => Math.abs(ratio - 1) < 0.5), output);

  assert.deepEqual(output.match(/meter-. has \w+/g), ['meter-d has expired']);
  assert.match(output, /^meter-b: active, \d+ reports, (199|200)\.\d% from the median$/m);
  assert.match(output, /^meter-d: expired/m);
  assert.equal(output.match(/^meter-[ace]: active, \d+ reports, 0\.\d% from/gm).length, 3);
}

test('the median masks a faulty meter, and a silent one expires', async context => {
  const store = mkdtempSync(join(tmpdir(), 'weir-'));
  const server = await startServer(['--store', store]);
  context.after(() => server.stop().then(() => rmSync(store, { recursive: true })));

  assertStory(await runExample(['--seconds', '6', server.url]));
});

test('the meters and the subscriber continue when the owner is killed', async context => {
  const cluster = await startCluster();
  context.after(() => cluster.stop());
  const urls = cluster.nodes.map(node => node.url);
  const readStatus = async url => (await fetch(`${url}/api/v1/sessions/meters`)).json();

  let killed;
  let restored;
  const output = await runExample(['--seconds', '12', '--certified', ...urls], async line => {
    if (line.endsWith('has expired')) {
      const { owner } = await readStatus(urls[0]);
      killed = cluster.nodes.find(node => node.url === owner);
      process.kill(killed.pid, 'SIGKILL');
    }
    if (line.includes('was restored')) restored = await readStatus(urls.find(url => url !== killed.url));
  });

  assertStory(output);
  assert.equal(restored.takeover.from, killed.name);
  assert.notEqual(restored.swarm_nodes[0].name, killed.name);

  const survivors = cluster.nodes.filter(node => node !== killed).map(node => node.name);
  assert.deepEqual(
    output
      .match(/^Certified by (.*)/m)[1]
      .split(', ')
      .sort(),
    survivors,
  );
});
