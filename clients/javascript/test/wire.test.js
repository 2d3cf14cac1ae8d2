import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';

import { WIRE_TYPES, generateWireTypes } from '../scripts/generate-wire-types.mjs';
import { startServer } from './server.js';

test('the wire types match the OpenAPI document of the server', async t => {
  const server = await startServer();
  t.after(() => server.stop());
  const isCurrent = await readFile(WIRE_TYPES, 'utf8') === await generateWireTypes(server.url);
  assert.ok(isCurrent, 'src/wire.d.ts is stale; start `weir serve`, and run scripts/generate-wire-types.mjs');
});
