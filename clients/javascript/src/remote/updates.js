// Sends a session's updates in order and exactly once.

import { encodeEdits, encodeSystem, randomId } from './encoding.js';
import { isTransient, problemError } from './problems.js';

/** @import { Session } from './session.js' */

/**
 * The server splits an array of 4,096 updates or 65,536 edits into parts that can fail separately. A retry would then
 * reorder them, so a batch stays below both.
 */
const MAX_BATCH_UPDATES = 2048;
const MAX_BATCH_EDITS = 32_768;

export class UpdateQueue {
  /** @type {Session} */
  #session;
  #source = randomId();
  #sequence = 0;
  /** Resolves when all tasks so far have finished. */
  #tail = Promise.resolve();
  /** The last task, if it is a batch that has not been sent yet. */
  #openBatch;
  /** The last error that outlasted its retries. */
  #timeout;
  /**
   * The last request, if it has timed out. It may still arrive, so it is repeated before any later one.
   * @type {Parameters<Session['request']> | undefined}
   */
  #inDoubt;

  constructor(session) {
    this.#session = session;
  }

  /** Runs `task` after all earlier ones. If one of them times out, `task` fails with the same error. */
  run(task) {
    this.#openBatch = undefined;
    const earlier = this.#timeout;
    const result = this.#tail.then(() => (this.#timeout === earlier ? task() : Promise.reject(this.#timeout)));
    this.#tail = result
      .catch(error => {
        if (error?.hasTimedOut) this.#timeout = error;
      })
      .then(() => {});
    return result;
  }

  /** Resolves when all tasks so far have succeeded or failed. */
  drained() {
    return this.#tail;
  }

  async edit(edits) {
    const batch = this.#batchFor(
      edits.reduce((count, edit) => count + (edit.values ?? Object.values(edit)[0]).length, 0),
    );
    const position = batch.updates.push({ ...this.#nextKey(), ...encodeEdits(edits) }) - 1;
    const { problem, error } = (await batch.results)[position];
    if (problem ?? error) throw error ?? problemError(problem);
  }

  replace(system) {
    // A replacement does not depend on earlier updates, so it also recovers from their loss.
    const query = { ...this.#nextKey(), at_least: undefined };
    return this.run(async () => {
      const acknowledgement = await this.#write('PUT', '/system', { query, body: encodeSystem(system) });
      Object.assign(this.#session, { version: acknowledgement.system_version, size: system.size });
    });
  }

  #nextKey() {
    return { source_node: this.#source, sequence: ++this.#sequence };
  }

  #batchFor(editCount) {
    let batch = this.#openBatch;
    if (!batch || batch.updates.length === MAX_BATCH_UPDATES || batch.editCount + editCount > MAX_BATCH_EDITS) {
      const close = () => {
        if (this.#openBatch === batch) this.#openBatch = undefined;
      };
      batch = { updates: [], editCount: 0 };
      batch.results = this.run(() => {
        close();
        return this.#send(batch.updates);
      }).finally(close);
      this.#openBatch = batch;
    }
    batch.editCount += editCount;
    return batch;
  }

  /** Returns the acknowledgement of each update. */
  async #send(body) {
    const session = this.#session;
    const results = await this.#write('POST', '/costs', { body, check: checkBatch }).catch(async error => {
      if (error.code !== 'body-too-large') throw error;
      if (body.length === 1) return [{ error }];
      const half = body.length >> 1;
      return [...(await this.#send(body.slice(0, half))), ...(await this.#send(body.slice(half)))];
    });
    session.version = Math.max(session.version, ...results.map(result => result.system_version ?? 0));
    return results;
  }

  /** @param {Parameters<Session['request']>} request */
  async #write(...request) {
    if (this.#inDoubt)
      await this.#session.request(...this.#inDoubt).catch(error => {
        if (error.hasTimedOut) throw error;
      });
    this.#inDoubt = undefined;
    return this.#session.request(...request).catch(error => {
      if (error.hasTimedOut) this.#inDoubt = request;
      throw error;
    });
  }
}

/** Throws the problems that concern the session and not an update. A retry resends the whole batch. */
function checkBatch({ results }) {
  for (const { problem } of results) {
    const error = problem && problemError(problem);
    if (isTransient(error) || ['session_not_found', 'session_ended'].includes(problem?.category)) throw error;
  }
  return results;
}
