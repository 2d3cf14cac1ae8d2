// The error classes, and which error code has which.

/** @import * as api from './index.js' */

// The names are spelled out, because a minifier renames the classes.
export class WeirError extends Error {
  name = 'WeirError';

  /**
   * @param {string} code
   * @param {string} message
   */
  constructor(code, message, details = {}) {
    super(message);
    this.code = code;
    Object.assign(this, details);
  }
}

export class InvalidSystem extends WeirError {
  name = 'InvalidSystem';
}
export class InvalidOption extends WeirError {
  name = 'InvalidOption';
}
export class SolveError extends WeirError {
  name = 'SolveError';
}
export class InvalidCertificate extends WeirError {
  name = 'InvalidCertificate';
}
export class Closed extends WeirError {
  name = 'Closed';
}
export class ServerError extends WeirError {
  name = 'ServerError';
}
export class AuthenticationError extends ServerError {
  name = 'AuthenticationError';
}
export class PermissionDenied extends ServerError {
  name = 'PermissionDenied';
}
export class ServerBusy extends ServerError {
  name = 'ServerBusy';
}
export class UpdateLost extends ServerError {
  name = 'UpdateLost';
}
export class SessionExists extends WeirError {
  name = 'SessionExists';
}
export class SessionNotFound extends WeirError {
  name = 'SessionNotFound';
}
export class SessionEnded extends WeirError {
  name = 'SessionEnded';
}

/**
 * The codes of the local solver. A server sends the category of each of its errors.
 * @type {[typeof WeirError, string[]][]}
 */
const SOLVER_CODES = [
  [InvalidSystem, ['invalid-system', 'invalid-costs', 'unknown-index', 'unknown-name']],
  [InvalidOption, ['invalid-request']],
  [
    SolveError,
    [
      'singular',
      'max-iterations',
      'breakdown',
      'indefinite',
      'diverged',
      'stagnated',
      'precision-limit',
      'memory-budget',
      'unsuitable-method',
      'unsuitable-preconditioner',
    ],
  ],
];

/**
 * Returns the error for a code of the local solver. A code that is not the solver's gets the class `Other`.
 * @param {string} code
 * @param {string} message
 * @param {object} [details]
 * @returns {api.WeirError}
 */
export function errorFor(code, message, details, Other = WeirError) {
  const [Class] = SOLVER_CODES.find(([, codes]) => codes.includes(code)) ?? [Other];
  return new Class(code, message, details);
}

export const closedError = () => new Closed('closed', 'the live system has been closed');
