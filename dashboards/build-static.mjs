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
import { connect } from '../clients/javascript/src/index.js';
import { examples } from './start/examples.js';

const source = path => fileURLToPath(new URL(path, import.meta.url));
const PACKAGE = source('../clients/javascript/src');

/** Runs `task` with a `fetch` for a temporary server, and a client of it. */
async function withServer(binary, task) {
  // The caller's configuration could add authentication.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('WEIR_')));
  const server = spawn(binary, ['serve', '--bind', '127.0.0.1:0', '--store', 'none'], {
    env: { ...env, WEIR_LOG_LEVEL: 'error' },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(server, 'spawn').catch(error => {
    throw new Error(`cannot run ${binary} (${error.code}); pass the path of the weir binary as the second argument`);
  });

  try {
    const { value: line } = await createInterface(server.stdout)[Symbol.asyncIterator]().next();
    const [origin] = line?.match(/http:\S+/) ?? [];
    if (!origin) throw new Error(`${binary} did not start a server`);
    await task(async (path, request) => {
      const response = await fetch(new URL(path, origin), request);
      if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
      return response;
    }, connect(origin));
  } finally {
    server.kill('SIGKILL');
  }
}

/** Returns `{ A, b, layout }` or `{ network, layout }` for the files of an example. */
async function prepareExample(apiFetch, server, { json, ...files }) {
  const form = new FormData();
  for (const [name, file] of Object.entries(files)) form.append(name, file);
  const request = json ? { body: json, headers: { 'content-type': 'application/json' } } : { body: form };
  const created = await (await apiFetch('/api/v1/sessions?live=true', { ...request, method: 'POST' })).json();
  const system = await server.open(created.session_id);
  await system.read();
  const { session_id, ...layout } = await (await apiFetch(`/api/v1/sessions/${system.id}/picture`)).json();
  const network = await system.readNetwork();
  return network.edges ? { network, layout } : { ...(await system.readSystem()), layout };
}

const toJson = value => JSON.stringify(value, (_, field) => (ArrayBuffer.isView(field) ? [...field] : field));

async function build(directory, binary = process.env.WEIR ?? 'weir') {
  if (!directory || directory.startsWith('-'))
    throw new Error('usage: node dashboards/build-static.mjs OUT_DIR [WEIR]');
  if (!existsSync(join(PACKAGE, 'weir.wasm')))
    throw new Error('weir.wasm is missing; run clients/javascript/scripts/build-wasm');

  await withServer(binary, async (apiFetch, server) => {
    mkdirSync(join(directory, 'examples'), { recursive: true });
    for (const [name, { loadFiles }] of Object.entries(examples)) {
      writeFileSync(
        join(directory, 'examples', `${name}.json`),
        toJson(await prepareExample(apiFetch, server, await loadFiles(apiFetch))),
      );
    }
  });

  for (const folder of ['common', 'start'])
    cpSync(source(folder), join(directory, 'pages', folder), { recursive: true });
  cpSync(PACKAGE, join(directory, 'client'), { recursive: true, filter: path => !path.endsWith('.d.ts') });
  const page = readFileSync(source('start.html'), 'utf8');
  writeFileSync(join(directory, 'index.html'), page.replace('data-backend="server"', 'data-backend="wasm"'));
}

await build(...process.argv.slice(2)).catch(error => {
  console.error(`error: ${error.message}`);
  process.exitCode = 1;
});
