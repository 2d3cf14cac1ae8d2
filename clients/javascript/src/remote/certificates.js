// Quorum certificates: requesting one, and verifying it without trusting the server.

import { blake3 } from '../blake3.js';
import { concatenate, fromHex, toHex, utf8 } from '../bytes.js';
import { InvalidCertificate, ServerError } from '../errors.js';
import { checkOptionNames, describe, invalid } from '../input.js';
import { randomId } from './encoding.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

const SESSION_ID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

const reject = reason => new InvalidCertificate('invalid-certificate', reason);

const digest = parts => toHex(blake3(concatenate(parts)));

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
  checkOptionNames(expected, ['nonce', 'sessionId']);
  const validators = toValidators(list);
  const { statement, signatures, x } = checkShape(certificate);

  const listDigest = digest(validators.flatMap(({ name, public_key }) => [fromHex(public_key), utf8(`${name}\n`)]));
  if (statement.validators_digest !== listDigest) throw reject('the certificate is for another validator list');

  const signers = await checkSignatures(signedBytes(statement), signatures, validators);
  checkRequest(statement, expected);
  if (x) checkSolution(x, statement);

  return {
    x: x && Float64Array.from(x),
    version: statement.system_version,
    residualNormBound: statement.residual_norm_bound,
    relativeResidualBound: statement.relative_residual_bound,
    validators: signers,
  };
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

function checkSolution(x, statement) {
  // Negative zero is hashed as zero.
  const isSigned = digest([Float64Array.from(x, value => value + 0)]) === statement.solution_digest;
  if (!isSigned) throw reject('x differs from the solution that was signed');
}
