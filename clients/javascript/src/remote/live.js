// A live system on a server.

import { closedError } from '../errors.js';
import { toEdits, toFollowed, toSystem } from '../input.js';
import { latest } from '../latest.js';
import { decodeSystem } from './encoding.js';
import { abortable, onAbort } from '../signals.js';
import { awaitSolution, pollSolution } from './solution.js';
import { Subscription } from './subscription.js';
import { UpdateQueue } from './updates.js';

/** Time for which a read delays later updates. If the solve takes longer, its result can include them. */
const ORDERED_READ_MS = 250;

export class RemoteLive {
  #session; #queue; #release;
  /** The result of `close`, once it has been called. */
  #closing;
  /** The controllers of the reads and streams that `close` ends. */
  #active = new Set();
  #isClosed = false;

  /** `release` deletes the session, if this object owns it. */
  constructor(session, release) {
    [this.#session, this.#queue, this.#release] = [session, new UpdateQueue(session), release];
  }

  get name() { return this.#session.name; }

  get id() { return this.#session.id; }

  get size() { return this.#session.size; }

  add(...edit) { return this.#edit('add', ...edit); }

  set(...edit) { return this.#edit('set', ...edit); }

  async replace(A, b) {
    const system = toSystem(A, b);
    this.#checkOpen();
    await this.#queue.replace(system);
  }

  async read({ signal } = {}) {
    const solution = await this.#inOrder(() => pollSolution(this.#session, signal, ORDERED_READ_MS), signal);
    return solution ?? this.#untilClosed(stop => awaitSolution(this.#session, stop), signal);
  }

  async readSystem({ signal } = {}) {
    const system = decodeSystem(await this.#inOrder(() => this.#session.request('GET', '/system', { signal }), signal));
    this.#session.size = system.A.size;
    return system;
  }

  async *states({ indices, signal, onFrame, onConnection } = {}) {
    const options = { indices: toFollowed(indices), onFrame, onConnection };
    this.#checkOpen();
    const follow = async (publish, stop) => {
      await this.#queue.drained();
      await this.#untilClosed(either => new Subscription(this.#session, options, publish, either).run(), stop)
        .catch(error => { if (!this.#isClosed) throw error; });
    };
    for await (const state of latest(follow, signal)) {
      if (this.#isClosed) return;
      yield state;
    }
  }

  close() {
    return this.#closing ??= this.#queue.drained().then(async () => {
      this.#isClosed = true;
      this.#active.forEach(controller => controller.abort(closedError()));
      await this.#release?.();
    });
  }

  #checkOpen() {
    if (this.#closing) throw closedError();
  }

  async #edit(...edit) {
    const edits = toEdits(...edit);
    this.#checkOpen();
    await this.#queue.edit(edits);
  }

  #inOrder(task, signal) {
    this.#checkOpen();
    return abortable(this.#queue.run(task), signal);
  }

  /** Calls `action` with a signal that is aborted by `signal`, by `close`, and when `action` has finished. */
  async #untilClosed(action, signal) {
    if (this.#isClosed) throw closedError();
    const controller = new AbortController(), unregister = onAbort(signal, reason => controller.abort(reason));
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
