// Sends a session's updates in order and exactly once.

import { countEdits, encodeEdits } from '../edits.js';
import { networkReplacementError } from '../network.js';
import { encodeSystem, randomId } from './encoding.js';
import { isTransient, problemError } from './problems.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

/**
 * The server splits an array of 4,096 updates or 65,536 edits into parts that can fail separately. A retry would then
 * reorder them, so a batch stays below both.
 */
const MAX_BATCH_UPDATES = 2048;
const MAX_BATCH_EDITS = 32_768;

/** @type {(update: any) => boolean} */
const usesInputs = ({ add_inputs = [], inputs = {} }) => add_inputs.length > 0 || Object.keys(inputs).length > 0;

/** Updates that are sent in one request. */
class Batch {
  /** @type {object[]} */
  updates = [];
  /** Resolves to the acknowledgement of each update, once the batch has been queued and sent. */
  results;
  #editCount = 0;

  hasRoomFor(editCount) {
    return this.updates.length < MAX_BATCH_UPDATES && this.#editCount + editCount <= MAX_BATCH_EDITS;
  }

  /** Adds an update, and returns its position. */
  add(update, editCount) {
    this.updates.push(update);
    this.#editCount += editCount;
    return this.updates.length - 1;
  }
}

export class UpdateQueue {
  /** @type {Session} */
  #session;
  #source = randomId();
  #sequence = 0;
  /** Resolves when all tasks so far have finished. */
  #tail = Promise.resolve();
  /**
   * The last task, if it is a batch that has not been sent yet.
   * @type {Batch | undefined}
   */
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

    const earlierTimeout = this.#timeout;
    const result = this.#tail.then(() => {
      if (this.#timeout !== earlierTimeout) throw this.#timeout;
      return task();
    });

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
    const editCount = countEdits(edits);
    const batch = this.#openBatch?.hasRoomFor(editCount) ? this.#openBatch : this.#startBatch();
    const position = batch.add({ ...this.#nextKey(), ...encodeEdits(edits) }, editCount);

    const results = await batch.results;
    const { problem, error } = results[position];
    if (error) throw error;
    if (problem) throw problemError(problem);
  }

  replace(system) {
    // A replacement does not depend on earlier updates, so it also recovers from their loss.
    const query = { ...this.#nextKey(), at_least: undefined };
    return this.run(async () => {
      // The server would discard the labels, edges, inputs and outputs.
      if (this.#session.hasNetwork) throw networkReplacementError();
      const acknowledgement = await this.#write('PUT', '/system', { query, body: encodeSystem(system) });
      this.#session.version = acknowledgement.system_version;
      this.#session.size = system.size;
    });
  }

  #nextKey() {
    this.#sequence++;
    return { source_node: this.#source, sequence: this.#sequence };
  }

  /** Queues an empty batch, which takes updates until it is sent or another task is queued. */
  #startBatch() {
    const batch = new Batch();
    const close = () => {
      if (this.#openBatch === batch) this.#openBatch = undefined;
    };
    const send = () => {
      close();
      return this.#send(batch.updates);
    };

    // After an earlier task has timed out, the batch fails without a call of `send`.
    batch.results = this.run(send).finally(close);
    this.#openBatch = batch;
    return batch;
  }

  /** Returns the acknowledgement of each update. */
  async #send(updates) {
    let results;
    try {
      results = await this.#write('POST', '/costs', { body: updates, check: checkBatch });
    } catch (error) {
      if (/** @type {api.WeirError} */ (error).code !== 'body-too-large') throw error;
      return updates.length === 1 ? [{ error }] : this.#sendInHalves(updates);
    }

    for (const [position, { system_version, problem }] of results.entries()) {
      this.#session.version = Math.max(this.#session.version, system_version ?? 0);
      if (!problem && usesInputs(updates[position])) this.#session.hasNetwork = true;
    }
    return results;
  }

  async #sendInHalves(updates) {
    const half = Math.floor(updates.length / 2);
    const first = await this.#send(updates.slice(0, half));
    const second = await this.#send(updates.slice(half));
    return [...first, ...second];
  }

  /** @param {Parameters<Session['request']>} request */
  async #write(...request) {
    if (this.#inDoubt) {
      await this.#session.request(...this.#inDoubt).catch(error => {
        if (error.hasTimedOut) throw error;
      });
      this.#inDoubt = undefined;
    }

    return this.#session.request(...request).catch(error => {
      if (error.hasTimedOut) this.#inDoubt = request;
      throw error;
    });
  }
}

/** Throws the problems that concern the session and not an update. A retry resends the whole batch. */
function checkBatch({ results }) {
  for (const { problem } of results) {
    if (!problem) continue;
    const error = problemError(problem);
    const isSessionGone = ['session_not_found', 'session_ended'].includes(problem.category);
    if (isSessionGone || isTransient(error)) throw error;
  }
  return results;
}
