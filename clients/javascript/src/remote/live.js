// A live system on a server.

import { Editable } from '../edits.js';
import { closedError } from '../errors.js';
import { toFollowed, toSystem } from '../input.js';
import { latest } from '../latest.js';
import {
  awaitable,
  decodeNetwork,
  decodeSensitivities,
  hasEdgesError,
  toAlarmQuery,
  toInputQuery,
  toOutputQuery,
  toSensitivityQuery,
  toWatch,
  toWhatIf,
} from '../network.js';
import { join, listAgents, removeAgent, sendReport, toInputReport, toReport, toWithdrawal } from './agents.js';
import { endOfPage, pollAlarmPage, readAlarmPages, takeAlarms } from './alarms.js';
import { requestCertificate } from './certificates.js';
import { decodeSystem, readNetworkFields } from './encoding.js';
import { readInputs, readOutputs, startWhatIf, watchOutputs } from './queries.js';
import { abortable, onAbort } from '../signals.js';
import { awaitSolution, pollSolution } from './solution.js';
import { Subscription } from './subscription.js';
import { UpdateQueue } from './updates.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

/** Time for which a read delays later updates. If the solve takes longer, its result can include them. */
const ORDERED_READ_MS = 250;

/** @implements {api.RemoteLive} */
export class RemoteLive extends Editable {
  /** @type {Session} */
  #session;
  /** @type {UpdateQueue} */
  #queue;
  /** @type {(() => Promise<void>) | undefined} */
  #release;
  /**
   * The result of `close`, once it has been called.
   * @type {Promise<void> | undefined}
   */
  #closing;
  /**
   * The controllers of the reads and streams that `close` ends.
   * @type {Set<AbortController>}
   */
  #active = new Set();
  #isClosed = false;

  /** `release` deletes the session, if this object owns it. */
  constructor(session, release) {
    super(edits => this.#applyEdits(edits));
    this.#session = session;
    this.#queue = new UpdateQueue(session);
    this.#release = release;
  }

  get name() {
    return this.#session.name;
  }

  get id() {
    return this.#session.id;
  }

  get size() {
    return this.#session.size;
  }

  async replace(A, b) {
    const system = toSystem(A, b);
    this.#checkOpen();
    await this.#queue.replace(system);
  }

  /**
   * @param {string} agent
   * @param {api.JoinOptions} [options]
   */
  async join(agent, options = {}) {
    const joined = await this.#inOrder(() => join(this.#session, agent, options), options.signal);
    // A key that may not read learns these only here.
    this.#session.id = joined.internal_id;
    this.#session.size = joined.unknowns;
    return joined;
  }

  /** @type {api.RemoteLive['report']} */
  async report(agent, index, value, options = {}) {
    const report = toReport(agent, index, value, options);
    await this.#inOrder(() => sendReport(this.#session, report, options.sign));
  }

  /** @type {api.RemoteLive['reportInputs']} */
  async reportInputs(agent, values, options = {}) {
    const report = toInputReport(agent, values, options);
    await this.#inOrder(() => sendReport(this.#session, report, options.sign));
  }

  /** @type {api.RemoteLive['withdraw']} */
  async withdraw(agent, options = {}) {
    const withdrawal = toWithdrawal(agent, options);
    await this.#inOrder(() => sendReport(this.#session, withdrawal, options.sign));
  }

  /** @param {api.Abortable} [options] */
  async agents({ signal } = {}) {
    return this.#inOrder(() => listAgents(this.#session, signal), signal);
  }

  /** @type {api.RemoteLive['removeAgent']} */
  async removeAgent(agent, { signal } = {}) {
    await this.#inOrder(() => removeAgent(this.#session, agent, signal), signal);
  }

  /** @param {api.Abortable} [options] */
  async verify({ signal } = {}) {
    await this.read({ signal });
    const body = { exhaustive: true };
    return this.#session.verify(body, signal);
  }

  /** @type {api.RemoteLive['certificate']} */
  async certificate({ nonce, signal } = {}) {
    await this.read({ signal });
    return requestCertificate(this.#session, nonce, signal);
  }

  /** @param {api.Abortable} [options] */
  async read({ signal } = {}) {
    const solution = await this.#inOrder(() => pollSolution(this.#session, signal, ORDERED_READ_MS), signal);
    return solution ?? this.#untilClosed(stop => awaitSolution(this.#session, stop), signal);
  }

  /** @param {api.Abortable} [options] */
  async readSystem({ signal } = {}) {
    const body = await this.#request('GET', '/system', { signal });
    if (body.edges) throw hasEdgesError();
    const system = decodeSystem(body);
    this.#session.size = system.A.size;
    return system;
  }

  /** @param {api.Abortable} [options] */
  async readNetwork({ signal } = {}) {
    return decodeNetwork(readNetworkFields(await this.#request('GET', '/system', { signal })));
  }

  async inputs(options) {
    const query = toInputQuery(options);
    return this.#inOrder(() => readInputs(this.#session, query), query.signal);
  }

  async outputs(options) {
    const query = toOutputQuery(options);
    return this.#inOrder(() => readOutputs(this.#session, query), query.signal);
  }

  async sensitivities(...given) {
    const { signal, ...body } = toSensitivityQuery(...given);
    return decodeSensitivities(await this.#request('POST', '/sensitivities', { body, signal }));
  }

  whatIf(...given) {
    return awaitable(this.#whatIf(...given));
  }

  async *#whatIf(...given) {
    const query = toWhatIf(...given);
    const results = await this.#inOrder(() => startWhatIf(this.#session, query), query.signal);
    for await (const result of results) {
      query.signal?.throwIfAborted();
      if (this.#isClosed) throw closedError();
      yield result;
    }
  }

  async *watch(options) {
    const query = toWatch(options);
    yield* this.#follow((publish, stop) => watchOutputs(this.#session, query, publish, stop), query.signal);
  }

  async alarms(options) {
    const query = toAlarmQuery(options);
    const pages = await this.#inOrder(() => readAlarmPages(this.#session, query), query.signal);
    // `onMissed` runs outside the queue, so that it can await other calls.
    const alarms = [];
    for (const page of pages) alarms.push(...(await takeAlarms(page, query.onMissed)));
    return alarms;
  }

  async *followAlarms(options) {
    const { after, onMissed, signal } = toAlarmQuery(options);
    this.#checkOpen();
    let lastId = after;
    for (;;) {
      const page = await this.#untilClosed(stop => pollAlarmPage(this.#session, lastId, stop), signal).catch(error => {
        if (!this.#isClosed) throw error;
      });
      if (!page) return;

      for (const alarm of await takeAlarms(page, onMissed)) {
        signal?.throwIfAborted();
        if (this.#isClosed) return;
        yield alarm;
      }
      lastId = endOfPage(lastId, page);
    }
  }

  /** @param {api.RemoteFollowOptions} [options] */
  async *states({ indices, signal, onFrame, onConnection } = {}) {
    const options = { indices: toFollowed(indices), onFrame, onConnection };
    yield* this.#follow((publish, stop) => new Subscription(this.#session, options, publish, stop).run(), signal);
  }

  /** Yields the latest of what `subscribe(publish, stop)` publishes, except `undefined`, until `close`. */
  async *#follow(subscribe, signal) {
    this.#checkOpen();
    const follow = async (publish, stop) => {
      await this.#queue.drained();
      await this.#untilClosed(either => subscribe(publish, either), stop).catch(error => {
        if (!this.#isClosed) throw error;
      });
    };
    for await (const state of latest(follow, signal)) {
      if (this.#isClosed) return;
      if (state) yield state;
    }
  }

  close() {
    this.#closing ??= this.#queue.drained().then(async () => {
      this.#isClosed = true;
      for (const controller of this.#active) controller.abort(closedError());
      await this.#release?.();
    });
    return this.#closing;
  }

  #checkOpen() {
    if (this.#closing) throw closedError();
  }

  #applyEdits(edits) {
    this.#checkOpen();
    return this.#queue.edit(edits);
  }

  #request(method, resource, options) {
    return this.#inOrder(() => this.#session.request(method, resource, options), options.signal);
  }

  #inOrder(task, signal) {
    this.#checkOpen();
    return abortable(this.#queue.run(task), signal);
  }

  /** Calls `action` with a signal that is aborted by `signal`, by `close`, and when `action` has finished. */
  async #untilClosed(action, signal) {
    if (this.#isClosed) throw closedError();
    const controller = new AbortController();
    const unregister = onAbort(signal, reason => controller.abort(reason));
    this.#active.add(controller);
    try {
      return await action(controller.signal);
    } finally {
      unregister();
      this.#active.delete(controller);
      controller.abort();
    }
  }
}
