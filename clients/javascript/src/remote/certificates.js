// Quorum certificates: requesting one, and verifying it without trusting the server.

import { blake3 } from '../blake3.js';
import { concatenate, fromHex, toHex, utf8 } from '../bytes.js';
import { InvalidCertificate, ServerError } from '../errors.js';
import { checkOptionNames, describe, invalid, toSystem } from '../input.js';
import { randomId } from './encoding.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

const SESSION_ID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** The default tolerance of a solve. */
const DEFAULT_TOLERANCE = 1e-8;
const BYTES_PER_ENTRY = 16;

const reject = reason => new InvalidCertificate('invalid-certificate', reason);

const digest = parts => toHex(blake3(concatenate(parts)));

/** Negative zero is hashed as zero. */
const vectorDigest = values => digest([Float64Array.from(values, value => value + 0)]);

const isHex = (text, bytes) => typeof text === 'string' && text.length === 2 * bytes && /^[0-9a-f]*$/.test(text);

/**
 * Has the validators vote on the current solution.
 * @param {Session} session
 * @param {string} [nonce]
 * @param {AbortSignal} [signal]
 */
export async function requestCertificate(session, nonce = randomId(), signal) {
  if (typeof nonce !== 'string') throw invalid('invalid-request', 'nonce', 'a string', describe(nonce));

  const request = { certificate: true, include_solution: true, nonce };
  const { certificate, signed, quorum, validators } = await session.verify(request, signal);
  if (!certificate) {
    const outcomes = validators.map(({ validator, outcome }) => `${validator}: ${outcome}`).join(', ');
    const hint = 'retry, or check the logs of the validators that did not confirm';
    throw new ServerError('no-quorum', `${signed} validators signed, but the quorum is ${quorum} (${outcomes})`, {
      hint,
    });
  }

  checkRequest(certificate.statement, { nonce, sessionId: session.id });
  return certificate;
}

/** @type {typeof api.verifyCertificate} */
export async function verifyCertificate(certificate, list, expected = {}) {
  checkOptionNames(expected, ['A', 'b', 'anySystem', 'tolerance', 'nonce', 'sessionId']);
  const system = toExpectedSystem(expected);
  const { tolerance = DEFAULT_TOLERANCE } = expected;
  if (!Number.isFinite(tolerance))
    throw invalid('invalid-request', 'tolerance', 'a finite number', describe(tolerance));
  const validators = toValidators(list);
  const { statement, signatures, x } = checkShape(certificate);

  const listDigest = digest(validators.flatMap(({ name, public_key }) => [fromHex(public_key), utf8(`${name}\n`)]));
  if (statement.validators_digest !== listDigest) throw reject('the certificate is for another validator list');

  const signers = await checkSignatures(signedBytes(statement), signatures, validators);
  checkRequest(statement, expected);
  if (system) checkSystem(system, statement);
  checkSolution(x, statement, tolerance);
  if (system) checkRows(system, x, tolerance);

  return {
    x: Float64Array.from(x),
    version: statement.system_version,
    residualNormBound: statement.residual_norm_bound,
    relativeResidualBound: statement.relative_residual_bound,
    validators: signers,
  };
}

/** Returns the caller's system, or `undefined` if the caller has waived its comparison. */
function toExpectedSystem(expected) {
  const { A, b, anySystem = false } = expected;
  if (anySystem === true && A === undefined && b === undefined) return undefined;
  if (anySystem === false && A !== undefined && b !== undefined) {
    const system = toSystem(A, b);
    return { nonzeros: toNonzeros(system), b: system.b };
  }
  throw invalid('invalid-request', 'options', 'either `A` and `b`, or `anySystem: true`', describe(expected));
}

function toValidators(list) {
  const validators = list?.validators;
  const isValidator = entry => typeof entry?.name === 'string' && isHex(entry.public_key, 32);
  if (Array.isArray(validators) && validators.length && validators.every(isValidator)) return validators;
  throw invalid('invalid-request', 'validators', 'the parsed contents of validators.json', describe(list));
}

/** Rejects any value that would be converted on its way into the signed bytes, and so could differ from them. */
function checkShape(certificate) {
  const { statement, signatures, x } = certificate ?? {};
  const digests = ['validators', 'matrix', 'vector', 'solution'].map(part => statement?.[`${part}_digest`]);
  const isWellFormed =
    digests.every(text => isHex(text, 32)) &&
    typeof statement.session_id === 'string' &&
    SESSION_ID.test(statement.session_id) &&
    [statement.system_version, statement.unknowns].every(count => Number.isSafeInteger(count) && count >= 0) &&
    [statement.residual_norm_bound, statement.relative_residual_bound].every(Number.isFinite) &&
    typeof statement.nonce === 'string' &&
    statement.nonce.isWellFormed() &&
    Array.isArray(signatures) &&
    signatures.every(entry => isHex(entry?.signature, 64)) &&
    (x === undefined || (Array.isArray(x) && x.every(Number.isFinite)));

  if (!isWellFormed)
    throw reject('the certificate is malformed; from a response of the HTTP API, pass its `certificate`');
  return certificate;
}

/** Returns the message that a validator signs. The manual gives its layout under "Certificates". */
const signedBytes = statement =>
  concatenate([
    utf8('weir confirmed 1\n'),
    fromHex(statement.validators_digest),
    fromHex(statement.session_id.replaceAll('-', '')),
    BigUint64Array.of(BigInt(statement.system_version)),
    fromHex(statement.matrix_digest),
    fromHex(statement.vector_digest),
    fromHex(statement.solution_digest),
    BigUint64Array.of(BigInt(statement.unknowns)),
    Float64Array.of(statement.residual_norm_bound, statement.relative_residual_bound),
    utf8(statement.nonce),
  ]);

/** Returns the names of the signers, if they are a quorum and every signature is valid. */
async function checkSignatures(message, signatures, validators) {
  const signers = [];
  for (const { validator: name, signature } of signatures) {
    const validator = validators.find(listed => listed.name === name);
    if (!validator) throw reject(`the signer ${describe(name)} is not in the validator list`);
    if (signers.includes(name)) throw reject(`${name} has signed twice`);

    const key = await crypto.subtle.importKey('raw', fromHex(validator.public_key), 'Ed25519', false, ['verify']);
    const isValid = await crypto.subtle.verify('Ed25519', key, fromHex(signature), message);
    if (!isValid) throw reject(`the signature of ${name} is invalid: the statement or the signature was modified`);
    signers.push(name);
  }

  const quorum = Math.floor((2 * validators.length) / 3) + 1;
  if (signers.length < quorum) throw reject(`too few signatures: expected at least ${quorum}, found ${signers.length}`);
  return signers;
}

/** Checks that a statement is not a replay of one for another request. */
function checkRequest(statement, { nonce = statement.nonce, sessionId = statement.session_id }) {
  if (statement.nonce !== nonce) throw reject('the certificate has another nonce, so it may be an old one');
  if (statement.session_id !== sessionId) throw reject(`the certificate is for the session ${statement.session_id}`);
}

function checkSystem(system, statement) {
  const version = `version ${statement.system_version}`;
  if (matrixDigest(system.nonzeros) !== statement.matrix_digest) throw reject(`A differs from that of ${version}`);
  if (vectorDigest(system.b) !== statement.vector_digest) throw reject(`b differs from that of ${version}`);
}

function checkSolution(x, statement, tolerance) {
  if (!x) throw reject('there is no solution to verify; request the certificate with `include_solution`');
  if (vectorDigest(x) !== statement.solution_digest) throw reject('x differs from the solution that was signed');

  const bound = statement.relative_residual_bound;
  if (bound > tolerance)
    throw reject(`the certified relative residual ${bound.toPrecision(4)} exceeds the tolerance ${tolerance}`);
}

/** Checks the row-wise criterion of a solve. In the signed norm, one large row can hide all others. */
function checkRows({ nonzeros, b }, x, tolerance) {
  const xMax = x.reduce((max, value) => Math.max(max, Math.abs(value)), 0);
  const rows = Array.from(b, value => ({ residual: value, scale: Math.abs(value), terms: 1 }));
  for (const { row, col, value } of nonzeros) {
    rows[row].residual -= value * x[col];
    rows[row].scale += Math.abs(value) * xMax;
    rows[row].terms++;
  }

  for (const [row, { residual, scale, terms }] of rows.entries()) {
    if (Math.abs(residual) <= (tolerance + terms * Number.EPSILON) * scale) continue;
    const relative = (Math.abs(residual) / scale).toPrecision(4);
    throw reject(
      `the residual of row ${row} is ${relative} relative to that row, which exceeds the tolerance ${tolerance}`,
    );
  }
}

/** Hashes each entry as its row, column and value. */
function matrixDigest(nonzeros) {
  const bytes = new DataView(new ArrayBuffer(BYTES_PER_ENTRY * nonzeros.length));
  for (const [position, { row, col, value }] of nonzeros.entries()) {
    bytes.setUint32(BYTES_PER_ENTRY * position, row, true);
    bytes.setUint32(BYTES_PER_ENTRY * position + 4, col, true);
    bytes.setFloat64(BYTES_PER_ENTRY * position + 8, value, true);
  }
  return digest([bytes]);
}

/** Lists the nonzero entries in row-major order. Duplicates are summed. */
function toNonzeros(system) {
  const entries = [];
  for (const entry of toEntries(system).sort((left, right) => left.row - right.row || left.col - right.col)) {
    const previous = entries.at(-1);
    if (previous?.row === entry.row && previous.col === entry.col) previous.value += entry.value;
    else entries.push(entry);
  }
  return entries.filter(({ value }) => value !== 0);
}

/** Lists the entries of a matrix in any layout of `toSystem`. */
function toEntries({ layout, first, second, values }) {
  let line = 0;
  return Array.from(values, (value, position) => {
    if (layout === 'coo') return { row: first[position], col: second[position], value };
    while (first[line + 1] <= position) line++;
    return layout === 'csr' ? { row: line, col: second[position], value } : { row: second[position], col: line, value };
  });
}
