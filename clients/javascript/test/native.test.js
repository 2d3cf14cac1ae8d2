// WebAssembly has the same outcome as the native solver of a server.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import * as weir from '../src/index.js';
import { startServer } from './server.js';
import { assertSolves, parseMatrixMarket } from './systems.js';

const server = await startServer();
const native = weir.connect(server.url);
const generated = mkdtempSync(join(tmpdir(), 'weir-'));
after(() => Promise.all([server.stop(), rmSync(generated, { recursive: true })]));

for (const family of [
  'poisson-2d --side 100',
  'poisson-3d --side 24',
  'heat-step --side 60',
  'convection-diffusion --side 80',
  'dominant --order 3000 --entries 20000',
  'page-rank --scale 11',
  'resistor-grid --side 50',
  'resistor-graph --nodes 2000',
]) {
  const words = family.split(' ');
  execFileSync(process.env.TEST_SERVER, ['generate', ...words, '-o', join(generated, `${words[0]}.mtx`)], {
    stdio: 'pipe',
  });
}

const inRepository = path => fileURLToPath(new URL(`../../../${path}`, import.meta.url));
const systems = [generated, inRepository('scenarios/systems'), inRepository('tests/it/cases')].flatMap(directory =>
  readdirSync(directory)
    .filter(file => file.endsWith('_b.mtx'))
    .map(file => join(directory, file.slice(0, -6))),
);
assert.ok(systems.length >= 30);

/** Checks a solution, and returns what both backends must agree on. */
const outcome = (promise, A, b) =>
  promise.then(
    ({ x, undetermined }) => {
      assertSolves(A, b, x);
      return { undetermined: undetermined.map(part => part.count) };
    },
    error => ({ error: error.code ?? error }),
  );

for (const path of systems) {
  test(basename(path), async () => {
    const A = parseMatrixMarket(readFileSync(`${path}.mtx`, 'utf8'));
    const b = parseMatrixMarket(readFileSync(`${path}_b.mtx`, 'utf8'));
    const expected = await outcome(native.solve(A, b), A, b);
    assert.deepEqual(await outcome(weir.solve(A, b), A, b), expected);
    if (expected.error || expected.undetermined.length) return;

    const both = await Promise.all([native, weir].map(backend => backend.live(A, b).catch(error => error)));
    if (both.some(outcome => outcome instanceof Error)) return assert.equal(both[1].code, both[0].code);
    const k = A.values.findLastIndex((_, k) => A.rowIndices[k] === A.colIndices[k]);
    const row = A.rowIndices[k];
    const bChange = 0.5 * (b[row] || 1);
    const entryChange = 0.25 * A.values[k];
    b[row] += bChange;
    A.values[k] += entryChange;
    const [first, second] = await Promise.all(
      both.map(async live => {
        await live.read();
        await Promise.all([live.add(row, bChange), live.add({ row, col: row }, entryChange)]);
        return outcome(live.read(), A, b).finally(() => live.close());
      }),
    );
    assert.deepEqual(second, first);
  });
}
