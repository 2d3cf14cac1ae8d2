// Follows a session's stream through lost connections, drains and failover.

import { SolveError } from '../errors.js';
import { MAX_FOLLOWED_ENTRIES, checkIndices } from '../input.js';
import { connectionError, endError, isTransient, missedUpdatesError } from './problems.js';
import { Replica } from './replica.js';
import { sleep } from '../signals.js';

/** @import { Session } from './session.js' */

const MIN_PAUSE_MS = 20;
const MAX_PAUSE_MS = 1000;
const FRAMES_WITH_X = ['iteration_update', 'snapshot', 'solution'];

const epochOf = version => Math.floor(version / 1e10);

/** Returns the list of entries to ask for, or `undefined` for all. */
function listToFollow(indices) {
  if (!indices) return undefined;
  // `progress` would omit the `solution` frame, which is the converged state of the first solve.
  if (!indices.length) return [0];

  const distinct = [...new Set(indices)];
  return distinct.length <= MAX_FOLLOWED_ENTRIES ? distinct : undefined;
}

export class Subscription {
  /** @type {Session} */
  #session;
  #options;
  #publish;
  /** @type {AbortSignal} */
  #signal;
  #replica;
  /** Earlier states are history, or lack an update of this client. */
  #minVersion;
  /**
   * Follows the last frame with entries of `x`. Resuming after a later frame could skip a `snapshot` that the server
   * was about to send.
   * @type {number | undefined}
   */
  #nextSequence;
  /**
   * The frames that `onFrame` has received since then, which a resumed stream repeats.
   * @type {Set<string>}
   */
  #reported = new Set();
  /**
   * The last pair of this client's version and a later epoch in which it was found.
   * @type {string | undefined}
   */
  #confirmed;
  /**
   * When the streams began to end without a frame.
   * @type {number | undefined}
   */
  #emptySince;

  constructor(session, options, publish, signal) {
    this.#session = session;
    this.#options = options;
    this.#publish = publish;
    this.#signal = signal;
  }

  /** Publishes states until the session has converged and ended. Throws if it ends otherwise. */
  async run() {
    const { onConnection } = this.#options;
    const signal = this.#signal;
    for (;;) {
      const frames = await this.#session.http.retry(() => this.#connect(), signal, onConnection);
      onConnection?.();
      try {
        return await this.#consume(frames);
      } catch (error) {
        if (signal.aborted || !isTransient(error) || error.hasTimedOut) throw error;

        const now = performance.now();
        this.#emptySince ??= now;
        const emptyMs = now - this.#emptySince;
        if (emptyMs > this.#session.http.retryTimeoutMs) throw error;
        onConnection?.(error);
        await sleep(Math.min(MIN_PAUSE_MS + emptyMs / 2, MAX_PAUSE_MS), signal);
      }
    }
  }

  async #connect() {
    if (!this.#replica) this.#start(await this.#session.attempt('GET', '', { signal: this.#signal }));
    const query = { ...this.#options.query, from_sequence: this.#nextSequence };
    return this.#session.frames({ query, body: listToFollow(this.#options.indices), signal: this.#signal });
  }

  #start(status) {
    // The stream of a session that was stopped would begin with its last `x`.
    if (status.live && status.end_reason) throw endError(this.#session.name, status.end_reason);
    checkIndices(this.#options.indices, status.unknowns);
    this.#replica = new Replica(this.#options.indices, status.settled_version);
    this.#minVersion = status.system_version;
  }

  async #consume(frames) {
    for await (const frame of frames) {
      this.#emptySince = undefined;
      await this.#confirmUpdates(frame.system_version);
      this.#signal.throwIfAborted();
      if (frame.type === 'outputs') await this.#options.onOutputs?.(frame);
      this.#apply(frame);
      this.#report(frame);
      if (frame.type === 'end') return this.#end(frame);
      if (frame.outdated_ms !== undefined) throw connectionError('the node has lost its lease on the session');
    }
    throw connectionError('the stream was cut off');
  }

  /** Throws `UpdateLost` if `version` is from a later epoch that lacks this client's updates. */
  async #confirmUpdates(version) {
    const own = this.#session.version;
    const pair = `${own} ${epochOf(version)}`;
    if (!own || !(epochOf(version) > epochOf(own)) || pair === this.#confirmed) return;
    await this.#session.request('GET', '', { query: { at_least: own }, signal: this.#signal });
    this.#confirmed = pair;
  }

  #apply(frame) {
    const getState = this.#replica.apply(frame);
    if (!getState || frame.system_version < this.#minVersion) return;
    if (frame.missed_feed_updates) throw missedUpdatesError();
    this.#minVersion = 0;
    if (frame.system_version >= this.#session.version) this.#session.size = this.#replica.size;
    this.#publish(getState);
  }

  #report(frame) {
    const key = `${frame.type} ${frame.sequence} ${frame.timestamp}`;
    if (FRAMES_WITH_X.includes(frame.type)) {
      this.#nextSequence = frame.sequence + 1;
      this.#reported.clear();
    } else if (frame.type !== 'heartbeat') {
      if (this.#reported.has(key)) return;
      this.#reported.add(key);
    }
    this.#options.onFrame?.(frame);
  }

  #end({ reason, detail }) {
    if (reason === 'converged') return;
    // The next request reports what is wrong with the credentials.
    if (reason === 'access_ended') throw connectionError(detail);
    const error = endError(this.#session.name, reason, detail);
    if (error instanceof SolveError) throw this.#replica.error ?? error;
    throw error;
  }
}
