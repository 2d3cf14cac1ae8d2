// Converts a server's failures to errors. An error with `retryAfterMs` is transient.

import {
  AuthenticationError,
  InvalidOption,
  InvalidSystem,
  PermissionDenied,
  ServerBusy,
  ServerError,
  SessionEnded,
  SessionExists,
  SessionNotFound,
  SolveError,
  UpdateLost,
  errorFor,
} from '../errors.js';

/** @import * as api from '../index.js' */

/** Any other category is a `ServerError`. */
const CLASS_BY_CATEGORY = {
  invalid_data: InvalidSystem,
  invalid_option: InvalidOption,
  unknown_name: InvalidSystem,
  unsolvable: SolveError,
  unauthenticated: AuthenticationError,
  forbidden: PermissionDenied,
  session_not_found: SessionNotFound,
  session_ended: SessionEnded,
  session_exists: SessionExists,
  update_lost: UpdateLost,
  unavailable: ServerBusy,
  rate_limited: ServerBusy,
  capacity: ServerBusy,
};

/** These two apply to responses without a problem document, such as those of a proxy. */
const CLASS_BY_STATUS = { 401: AuthenticationError, 403: PermissionDenied, 429: ServerBusy, 503: ServerBusy };
const TRANSIENT_STATUSES = [408, 429, 502, 503, 504];

/** The end reasons after which a live session continues, on the same server or another one. */
export const isInterruption = reason => ['draining', 'evicted', 'moved'].includes(reason);

/** @returns {error is api.WeirError & { retryAfterMs: number, hasTimedOut?: boolean }} */
export const isTransient = error => error?.retryAfterMs !== undefined;

export const connectionError = (message, details) =>
  new ServerError('unreachable', message, {
    hint: 'check the URL and, in a browser, --cors-origin; or pass a larger retryTimeoutMs to connect',
    retryAfterMs: 0,
    ...details,
  });

export const missedUpdatesError = () =>
  new ServerError('feed-gap', 'the system has missed updates of a feed, so its solution is unknown', {
    hint: 'call `replace` with the current A and b, or delete the session and create it again',
  });

/** @returns {api.WeirError} */
export function problemError(problem) {
  const { type, category, detail, hint, retry_after_s: seconds } = problem;
  const code = type.split('/').pop();

  const mayPass = ['unavailable', 'rate_limited'].includes(category) || (category === 'capacity' && seconds >= 0);
  const details = { hint, problem, ...(mayPass && { retryAfterMs: 1000 * (seconds ?? 0) }) };
  // If a version is not reached through all retries, the store has lost it.
  const Class = code === 'version-not-reached' ? UpdateLost : (CLASS_BY_CATEGORY[category] ?? ServerError);
  return new Class(code, detail, details);
}

/** Returns the error for a response, which may be a proxy's and have no problem document. */
export function responseError({ status, headers }, text) {
  const problem = parseProblem(text);
  if (problem) return problemError(problem);
  const retryAfterMs = 1000 * (Number(headers.get('retry-after')) || 0);
  const Class = CLASS_BY_STATUS[status] ?? ServerError;
  const message = `HTTP status ${status}: ${text.slice(0, 200).trim()}`;
  return new Class(`http-${status}`, message, TRANSIENT_STATUSES.includes(status) ? { retryAfterMs } : {});
}

function parseProblem(text) {
  try {
    const problem = JSON.parse(text);
    return problem.type.startsWith('/problems/') ? problem : undefined;
  } catch {
    return undefined;
  }
}

/** Returns the error for a session that has ended. For a reason of the solver, that is a `SolveError`. */
export function endError(name, reason, detail = reason) {
  const message = `session ${name} has ended: ${detail}`;
  if (isInterruption(reason)) return connectionError(message, { reason });
  const error = errorFor(reason.replaceAll('_', '-'), message, { reason }, SessionEnded);
  return error instanceof SessionEnded ? Object.assign(error, { code: 'session-ended' }) : error;
}

/** Returns the error of a frame that reports an unsolvable system. Errors of feeds do not stop the solver. */
export function solverError({ type, problem }) {
  return type === 'error' && problem.category !== 'feed' ? problemError(problem) : undefined;
}
