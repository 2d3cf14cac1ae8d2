// The certificates that earlier versions of the server have issued still verify.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { test } from 'node:test';

import * as weir from '../src/index.js';

const SETS = new URL('../../../tests/it/cases/stores/', import.meta.url);

for (const set of readdirSync(SETS).filter(name => name.startsWith('format-'))) {
  test(`the saved certificate of ${set} verifies`, async () => {
    const read = file => JSON.parse(readFileSync(new URL(`${set}/files/${file}`, SETS), 'utf8'));
    const { certificate } = read('certificate.json');
    const { matrix, vector } = read('system.json');
    const expected = { A: matrix, b: vector, nonce: 'saved' };

    const { x } = await weir.verifyCertificate(certificate, read('validators.json'), expected);
    assert.deepEqual(
      [...x].map(value => value.toFixed(6)),
      [4 / 11, 6 / 11].map(value => value.toFixed(6)),
    );
  });
}
