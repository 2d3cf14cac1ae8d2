// Compares the time of a solve in WebAssembly with that of `weir solve` on one thread, and prints the module's size.
//
//   cargo build --profile dist && clients/javascript/scripts/build-wasm && node benches/wasm.mjs [WEIR]

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { brotliCompressSync, gzipSync } from 'node:zlib';

import { solve } from '../clients/javascript/src/index.js';
import { assertSolves, parseMatrixMarket } from '../clients/javascript/test/systems.js';

const RUNS = 7;
const binary = process.argv[2] ?? 'target/dist/weir';
const directory = mkdtempSync(join(tmpdir(), 'weir-'));
const weir = (...words) => execFileSync(binary, words, { env: { RAYON_NUM_THREADS: '1' }, stdio: 'pipe' });

function generate(family) {
  const words = family.split(' ');
  const path = join(directory, words[0]);
  weir('generate', ...words, '-o', `${path}.mtx`);
  return [family, path];
}

const families = [
  'poisson-2d --side 300',
  'poisson-3d --side 40',
  'convection-diffusion --side 300',
  'dominant --order 100000',
  'page-rank --scale 16',
];
console.log('| system | native (ms) | WebAssembly (ms) | ratio |\n|---|---|---|---|');
for (const [name, path] of [['case9241pegase', 'scenarios/systems/case9241pegase'], ...families.map(generate)]) {
  const listed = parseMatrixMarket(readFileSync(`${path}.mtx`, 'utf8'));
  const b = parseMatrixMarket(readFileSync(`${path}_b.mtx`, 'utf8'));
  // `weir solve` does not count assembly either, which CSR arrays need little of.
  const order = Uint32Array.from(listed.values.keys()).sort(
    (i, j) => listed.rowIndices[i] - listed.rowIndices[j] || listed.colIndices[i] - listed.colIndices[j],
  );
  const rowPointers = new Uint32Array(listed.size + 1);
  for (const [position, entry] of order.entries()) {
    rowPointers[listed.rowIndices[entry] + 1] = position + 1;
  }
  const A = {
    size: listed.size,
    rowPointers,
    colIndices: order.map(k => listed.colIndices[k]),
    values: Float64Array.from(order, k => listed.values[k]),
  };
  let native = Infinity;
  let wasm = Infinity;
  for (let run = 0; run < RUNS; run++) {
    const { analyze, setup, iterate } = JSON.parse(weir('solve', `${path}.mtx`, '--json')).seconds;
    native = Math.min(native, 1e3 * (analyze + setup + iterate));
    const start = process.cpuUsage();
    const { x } = await solve(A, Float64Array.from(b));
    const { user, system } = process.cpuUsage(start);
    wasm = Math.min(wasm, (user + system) / 1e3);
    assertSolves(listed, b, x);
  }
  console.log(`| \`${name}\` | ${native.toPrecision(3)} | ${wasm.toPrecision(3)} | ${(wasm / native).toFixed(2)} |`);
}
rmSync(directory, { recursive: true });
const module = readFileSync(new URL('../clients/javascript/src/weir.wasm', import.meta.url));
const [plain, gzip, brotli] = [module, gzipSync(module, { level: 9 }), brotliCompressSync(module)].map(bytes =>
  Math.round(bytes.length / 1e3),
);
console.log(`\nweir.wasm: ${plain} kB, ${gzip} kB with gzip, ${brotli} kB with Brotli`);
