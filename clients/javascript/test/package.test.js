// The packed file installs without a registry, and the examples of the manual compile and run against it.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { startCluster } from './server.js';

const inRepository = path => fileURLToPath(new URL(`../../../${path}`, import.meta.url));
const project = mkdtempSync(join(tmpdir(), 'weir-'));
const cluster = await startCluster();
const [server] = cluster.nodes;
after(() => cluster.stop().then(() => rmSync(project, { recursive: true })));

const run = (command, ...words) => execFileSync(command, words, { cwd: project, encoding: 'utf8', timeout: 60_000 });

test('the examples pass `tsc --strict` and print what the manual shows', () => {
  writeFileSync(join(project, 'package.json'), '{"type": "module"}');
  const archive = run('npm', 'pack', '--silent', inRepository('clients/javascript')).trim();
  run('npm', 'install', '--offline', '--silent', '--no-audit', `./${archive}`);

  writeFileSync(join(project, 'validators.json'), JSON.stringify(cluster.validators));
  const manual = readFileSync(inRepository('docs/solver/javascript.md'), 'utf8');
  const examples = [...manual.matchAll(/```js\n(.*?)```\n\n```console\n(.*?)```/gs)];
  assert.equal(examples.length, manual.match(/```js\n/g).length);
  const files = examples.map(([, code], index) => {
    writeFileSync(join(project, `${index}.ts`), code.replaceAll('http://127.0.0.1:3000', server.url));
    return `${index}.ts`;
  });
  const compiler = inRepository('.tools/node_modules/.bin/tsc');
  run(
    compiler,
    '--strict',
    '--module',
    'nodenext',
    '--target',
    'es2022',
    '--lib',
    'es2022,dom',
    '--resolveJsonModule',
    ...files,
  );
  for (const [index, [, , output]] of examples.entries()) assert.equal(run('node', `${index}.js`), output);
});

test('a clone installs without Rust, and a local solve says how to get the WebAssembly module', () => {
  const clone = join(project, 'clone');
  const tracked = execFileSync('git', ['ls-files', '-z', 'clients/javascript'], { cwd: inRepository('') });
  for (const path of tracked.toString().split('\0').filter(Boolean)) cpSync(inRepository(path), join(clone, path));

  const application = join(project, 'application');
  mkdirSync(application);
  writeFileSync(join(application, 'package.json'), '{"type": "module"}');
  // These shadow the real tools.
  const tools = join(project, 'tools');
  mkdirSync(tools);
  for (const tool of ['cargo', 'rustc']) writeFileSync(join(tools, tool), '#!/bin/sh\nexit 127\n', { mode: 0o755 });

  const env = { ...process.env, PATH: `${tools}:${process.env.PATH}` };
  const runThere = (command, ...words) => execFileSync(command, words, { cwd: application, env, encoding: 'utf8' });
  runThere('npm', 'install', '--offline', '--no-audit', '--install-links', join(clone, 'clients/javascript'));

  const program = `
    import { connect, solve } from 'weir-solver';
    console.log((await connect('${server.url}').solve([[2]], [1])).x[0].toFixed(1));
    await solve([[2]], [1]).catch(error => console.log(error.code, error.message));`;
  const output = runThere('node', '--input-type=module', '--eval', program);
  assert.match(output, /^0\.5\nwasm-unavailable .*scripts\/build-wasm/);
});

test('a copy of the package is packed with the licenses of the repository', () => {
  const copy = join(project, 'elsewhere/copy');
  cpSync(inRepository('clients/javascript'), copy, { recursive: true });
  const archive = run('npm', 'pack', '--silent', copy).trim();
  for (const license of ['LICENSE-APACHE', 'LICENSE-MIT']) {
    assert.equal(run('tar', '-xzOf', archive, `package/${license}`), readFileSync(inRepository(license), 'utf8'));
  }
});
