#!/usr/bin/env node
// Writes a version of the start page that solves in WebAssembly, for any static web host.
//
//     node dashboards/build-static.mjs OUT_DIR [WEIR]
//
// WEIR is the `weir` binary, which parses the examples and computes their layouts. It defaults to $WEIR, and then to
// `weir` on the PATH. Run clients/javascript/scripts/build-wasm first.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

const source = path => fileURLToPath(new URL(path, import.meta.url));
const PACKAGE = source('../clients/javascript/src');

/** Runs `task` with a `fetch` for a temporary server. */
async function withServer(binary, task) {
  // The caller's configuration could add authentication, or a store that would persist the examples.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('WEIR_')));
  const server = spawn(binary, ['serve', '--bind', '127.0.0.1:0'], { env: { ...env, WEIR_LOG_LEVEL: 'error' }, stdio: ['ignore', 'pipe', 'inherit'] });
  await once(server, 'spawn').catch(error => {
    throw new Error(`cannot run ${binary} (${error.code}); pass the path of the weir binary as the second argument`);
  });
  try {
    const { value: line } = await createInterface(server.stdout)[Symbol.asyncIterator]().next();
    const [origin] = line?.match(/http:\S+/) ?? [];
    if (!origin) throw new Error(`${binary} did not start a server`);
    await task(async (path, request) => {
      const response = await fetch(origin + path, request);
      if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
      return response;
    });
  } finally {
    server.kill('SIGKILL');
  }
}

/** Returns `{ A, b, layout }` for the files of an example. */
async function prepareExample(apiFetch, files) {
  const body = new FormData();
  for (const [name, file] of Object.entries(files)) body.append(name, file);
  const { session_id } = await (await apiFetch('/api/v1/sessions?live=true', { method: 'POST', body })).json();
  const read = async path => (await apiFetch(`/api/v1/sessions/${session_id}/${path}`)).json();
  await read('solution?settled=1&indices=0');
  const { matrix: { rows, data }, vector } = await read('system'), { session_id: _, ...layout } = await read('picture');
  const A = { size: rows, rowPointers: data.row_pointers, colIndices: data.col_indices, values: data.values };
  return { A, b: vector, layout };
}

async function build(directory, binary = process.env.WEIR ?? 'weir') {
  if (!directory || directory.startsWith('-')) throw new Error('usage: node dashboards/build-static.mjs OUT_DIR [WEIR]');
  if (!existsSync(join(PACKAGE, 'weir.wasm'))) throw new Error('weir.wasm is missing; run clients/javascript/scripts/build-wasm');
  await withServer(binary, async apiFetch => {
    // The page's own script defines the examples.
    const examples = new Function('apiFetch', `${readFileSync(source('start/examples.js'))}; return examples;`)(apiFetch);
    mkdirSync(join(directory, 'examples'), { recursive: true });
    for (const [name, { loadFiles }] of Object.entries(examples)) {
      writeFileSync(join(directory, 'examples', `${name}.json`), JSON.stringify(await prepareExample(apiFetch, await loadFiles())));
    }
  });
  cpSync(source('start'), join(directory, 'start'), { recursive: true });
  cpSync(PACKAGE, join(directory, 'client'), { recursive: true, filter: path => !path.endsWith('.d.ts') });
  const page = readFileSync(source('start.html'), 'utf8');
  writeFileSync(join(directory, 'index.html'), page.replace('data-backend="server"', 'data-backend="wasm"'));
}

await build(...process.argv.slice(2)).catch(error => {
  console.error(`error: ${error.message}`);
  process.exitCode = 1;
});
