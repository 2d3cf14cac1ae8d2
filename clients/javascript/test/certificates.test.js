// Certificates from a real cluster. The server's digests are the oracle of the client's BLAKE3.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';

import * as weir from '../src/index.js';
import { serverBinary, startCluster } from './server.js';

const cluster = await startCluster();
const server = weir.connect(cluster.nodes.map(node => node.url));
after(() => cluster.stop());

const ANY_SYSTEM = { anySystem: true };

/** Opens a certified session whose solution is 0, 0.5, 1 and so on. */
function openDiagonal(size) {
  const indices = Array.from({ length: size }, (_, index) => index);
  const A = { size, rowIndices: indices, colIndices: indices, values: indices.map(() => 2) };
  return server.live(A, indices, { certified: true });
}

test('a certificate covers earlier updates, and passes the client and the command line', async () => {
  const system = await openDiagonal(2);
  system.set(0, 6);
  const certificate = await system.certificate({ nonce: 'fresh' });

  const certified = await weir.verifyCertificate(certificate, cluster.validators, {
    A: [
      [2, 0],
      [0, 2],
    ],
    b: [6, 1],
    nonce: 'fresh',
    sessionId: system.id,
  });
  assert.deepEqual(
    [...certified.x].map(value => value.toFixed(6)),
    ['3.000000', '0.500000'],
  );
  assert.equal(certified.version, 1);
  assert.ok(certified.validators.length >= 3 && certified.relativeResidualBound < 1e-8);

  writeFileSync(join(cluster.directory, 'certificate.json'), JSON.stringify(certificate));
  const flags = ['verify-certificate', 'certificate.json', '--validators', 'validators.json', '--nonce', 'fresh'];
  execFileSync(serverBinary(), [...flags, '--any-system'], { cwd: cluster.directory });
});

test('solutions are verified at the boundaries of the blocks, chunks and subtrees of the hash', async () => {
  for (const size of [1, 8, 9, 127, 128, 129, 256, 257, 384, 385, 512, 513, 5000]) {
    const system = await openDiagonal(size);
    const { x } = await weir.verifyCertificate(await system.certificate(), cluster.validators, ANY_SYSTEM);
    assert.equal(x.length, size);
    await system.close();
  }
});

test('every alteration of a certificate is rejected', async () => {
  const system = await openDiagonal(3);
  const original = await system.certificate();
  const flip = text => (text[0] === '0' ? '1' : '0') + text.slice(1);

  const alterations = [
    certificate => (certificate.x[1] += 1e-12),
    certificate => certificate.x.pop(),
    certificate => delete certificate.x,
    certificate => (certificate.x[1] = String(certificate.x[1])),
    certificate => (certificate.signatures.length = 2),
    certificate => (certificate.signatures[1] = certificate.signatures[0]),
    certificate => (certificate.signatures[0].validator = 'stranger'),
    certificate => (certificate.signatures[0].signature = flip(certificate.signatures[0].signature)),
    certificate => delete certificate.statement,
    ...Object.entries(original.statement).flatMap(([field, value]) => [
      certificate => (certificate.statement[field] = typeof value === 'string' ? flip(value) : value + 1),
      certificate => (certificate.statement[field] = [value]),
    ]),
  ];
  for (const alter of alterations) {
    const certificate = structuredClone(original);
    alter(certificate);
    await assert.rejects(
      weir.verifyCertificate(certificate, cluster.validators, ANY_SYSTEM),
      weir.InvalidCertificate,
      String(alter),
    );
  }

  const shorterList = { validators: cluster.validators.validators.slice(1) };
  await assert.rejects(weir.verifyCertificate(original, shorterList, ANY_SYSTEM), weir.InvalidCertificate);
  for (const expected of [{ nonce: 'another' }, { sessionId: flip(system.id) }]) {
    await assert.rejects(
      weir.verifyCertificate(original, cluster.validators, { ...ANY_SYSTEM, ...expected }),
      weir.InvalidCertificate,
    );
  }

  // An expectation that cannot be checked must not pass.
  for (const expected of [
    { ...ANY_SYSTEM, session_id: system.id },
    { ...ANY_SYSTEM, tolerance: NaN },
    { ...ANY_SYSTEM, b: [0, 1, 2] },
    { b: [0, 1, 2] },
    undefined,
    'a nonce',
    null,
  ]) {
    await assert.rejects(weir.verifyCertificate(original, cluster.validators, expected), { code: 'invalid-request' });
  }
});

test('the system is compared in every layout', async () => {
  const b = [1, -0, 3];
  const dense = [
    [4, 0, -1],
    [0, 5, 0],
    [2, 0, 6],
  ];
  const certificate = await (await server.live(dense, b, { certified: true })).certificate();
  const verify = system => weir.verifyCertificate(certificate, cluster.validators, system);

  for (const A of [
    dense,
    { size: 3, rowPointers: [0, 2, 3, 5], colIndices: [2, 0, 1, 0, 2], values: [-1, 4, 5, 2, 6] },
    { size: 3, colPointers: [0, 2, 3, 5], rowIndices: [0, 2, 1, 0, 2], values: [4, 2, 5, -1, 6] },
    { size: 3, rowIndices: [2, 0, 1, 0, 2, 0, 1], colIndices: [2, 0, 1, 2, 0, 0, 0], values: [6, 1, 5, -1, 2, 3, 0] },
  ]) {
    assert.equal((await verify({ A, b })).version, 0);
  }

  const transposed = dense.map((_, col) => dense.map(row => row[col]));
  await assert.rejects(verify({ A: transposed, b }), weir.InvalidCertificate);
  await assert.rejects(verify({ A: dense, b: [1, 0, 4] }), weir.InvalidCertificate);
});

test('a residual above the tolerance is rejected', async () => {
  const b = Array(300).fill(1);
  const A = b.map((_, row) => b.map((_, col) => [2.01, -1][Math.abs(row - col)] ?? 0));
  const system = await server.live(A, b, { certified: true, method: 'jacobi', tolerance: 0.9, updateTolerance: 0 });
  const certificate = await system.certificate();

  await assert.rejects(weir.verifyCertificate(certificate, cluster.validators, { A, b }), weir.InvalidCertificate);
  const { x } = await weir.verifyCertificate(certificate, cluster.validators, { A, b, tolerance: 0.95 });
  assert.ok(Math.abs(x[150] - 100) > 1);
});

test('a penalty row does not hide the residual of the others', async () => {
  const b = Array(250).fill(1);
  const A = b.map((_, row) => b.map((_, col) => [2.01, -1][Math.abs(row - col)] ?? 0));
  A[0][0] = b[0] = 1e12;
  const verify = async options => {
    const system = await server.live(A, b, { certified: true, ...options });
    return weir.verifyCertificate(await system.certificate(), cluster.validators, { A, b });
  };

  await assert.rejects(verify({ method: 'jacobi', tolerance: 0.9, updateTolerance: 0 }), /residual of row/);
  assert.ok(Math.abs((await verify({})).x[125] - 100) < 0.01);
});

test('a session that is not certified has no certificate', async () => {
  const system = await server.live([[1]], [1]);
  await assert.rejects(system.certificate(), { code: 'not-certified' });
  await assert.rejects(server.live([[1]], [1], { certified: 1 }), weir.InvalidOption);
});
