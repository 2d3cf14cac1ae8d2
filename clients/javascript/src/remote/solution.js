// Waits for the solution of a session, or finds out why there is none.

import { SessionEnded, SolveError } from '../errors.js';
import { decodeSolution } from './encoding.js';
import {
  connectionError,
  endError,
  isInterruption,
  missedUpdatesError,
  problemError,
  solverError,
} from './problems.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

const MAX_WAIT_MS = 10_000;

/**
 * Returns how long a request may wait without its connection timing out.
 * @param {Session} session
 */
export const maxWaitMs = session => Math.ceil(Math.min(MAX_WAIT_MS, session.http.idleTimeoutMs / 2));

/**
 * Returns the `Solution`, or `undefined` if the session is still solving after `waitMs`.
 * @param {Session} session
 * @param {AbortSignal} [signal]
 * @returns {Promise<api.Solution | undefined>}
 */
export function pollSolution(session, signal, waitMs = MAX_WAIT_MS) {
  return requestSolution(session, { wait_ms: Math.min(waitMs, maxWaitMs(session)) }, signal);
}

/**
 * Returns the `SolveError` of a session that cannot be solved, without downloading `x`.
 * @param {Session} session
 * @param {AbortSignal} [signal]
 */
export async function findFailure(session, signal) {
  try {
    await requestSolution(session, { indices: 0 }, signal);
    return undefined;
  } catch (error) {
    if (error instanceof SolveError) return error;
    throw error;
  }
}

/** @param {Session} session */
function requestSolution(session, query, signal) {
  const check = async solution => {
    const { settled, end_reason: reason, unsolvable_problem, unknowns } = solution;
    session.size = unknowns ?? session.size;
    if (isInterruption(reason)) throw endError(session.name, reason);
    if (solution.missed_feed_updates) throw missedUpdatesError();
    if (settled) return decodeSolution(solution);
    if (!reason && !unsolvable_problem) return undefined;

    const error = reason ? await endedSolveError(session, reason, signal) : problemError(unsolvable_problem);
    throw error instanceof SolveError ? Object.assign(error, { undetermined: solution.undetermined ?? [] }) : error;
  };
  return session.request('GET', '/solution', { query: { settled: 0, ...query }, signal, check });
}

/**
 * @param {Session} session
 * @param {AbortSignal} [signal]
 */
export async function awaitSolution(session, signal) {
  for (;;) {
    const solution = await pollSolution(session, signal);
    if (solution) return solution;
  }
}

/**
 * Returns the `SolveResult` of a session that is not live. Such a session ends with its node, which is transient.
 * @param {Session} session
 * @param {AbortSignal} [signal]
 * @returns {Promise<api.SolveResult>}
 */
export async function solveOnce(session, signal) {
  try {
    const solution = await awaitSolution(session, signal);
    const { method, iteration } = await session.request('GET', '', { signal });
    return { ...solution, method, iterations: iteration };
  } catch (error) {
    const isLost =
      error instanceof SessionEnded &&
      (error.code === 'unknown-session' || /** @type {api.SessionEnded} */ (error).reason === 'lost');
    throw isLost ? connectionError('the server has lost the solve', { cause: error }) : error;
  }
}

/**
 * Returns the error for a session that has ended without a solution. Only the stream has the details of a failed solve.
 * @param {Session} session
 */
async function endedSolveError(session, reason, signal) {
  /** @type {api.WeirError} */
  let error = endError(session.name, reason);
  if (!(error instanceof SolveError)) return error;

  for await (const frame of await session.frames({ query: { follow: 'progress' }, signal })) {
    error = solverError(frame) ?? error;
    if (frame.type === 'end' && !error.problem) error.message = frame.detail;
  }
  return error;
}
