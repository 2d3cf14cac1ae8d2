// The packed file installs without a registry, and the examples of the manual compile and run against it.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import '../scripts/generate-wire-types.mjs';
import { startServer } from './server.js';

const inRepository = path => fileURLToPath(new URL(`../../../${path}`, import.meta.url));
const project = mkdtempSync(join(tmpdir(), 'weir-')),
  server = await startServer(['--store', join(project, 'store')]);
after(() => server.stop().then(() => rmSync(project, { recursive: true })));

const run = (command, ...words) => execFileSync(command, words, { cwd: project, encoding: 'utf8', timeout: 60_000 });

test('the examples pass `tsc --strict` and print what the manual shows', () => {
  writeFileSync(join(project, 'package.json'), '{"type": "module"}');
  // The module has been built already, and the import above has generated the wire types.
  const archive = run('npm', 'pack', '--silent', '--ignore-scripts', inRepository('clients/javascript')).trim();
  run('npm', 'install', '--offline', '--silent', '--no-audit', `./${archive}`);

  const manual = readFileSync(inRepository('docs/solver/javascript.md'), 'utf8');
  const examples = [...manual.matchAll(/```js\n(.*?)```\n\n```console\n(.*?)```/gs)];
  assert.equal(examples.length, manual.match(/```js\n/g).length);
  const files = examples.map(([, code], index) => {
    writeFileSync(join(project, `${index}.ts`), code.replaceAll('http://127.0.0.1:3000', server.url));
    return `${index}.ts`;
  });
  const compiler = inRepository('.tools/node_modules/.bin/tsc');
  run(compiler, '--strict', '--module', 'nodenext', '--target', 'es2022', '--lib', 'es2022,dom', ...files);
  examples.forEach(([, , output], index) => assert.equal(run('node', `${index}.js`), output));
});
