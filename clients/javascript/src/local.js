// The solver in WebAssembly.

import { InvalidSystem, SolveError, closedError, errorFor } from './errors.js';
import { toEdits, toFollowed, toOptions, toSystem } from './input.js';
import { latest } from './latest.js';
import {
  decodeCase, decodeNetwork, decodeOutputs, decodeSensitivities, hasEdgesError, networkReplacementError, takeNetwork,
  toEdgeEdit, toEdgeSystem, toOutputQuery, toSensitivityQuery, toWatch, toWhatIf,
} from './network.js';
import { abortable } from './signals.js';
import { instance, toError } from './wasm.js';

/** Time for which the solver runs before it yields to the event loop. It cannot interrupt a factorization. */
const SLICE_MS = 8;

/** The memory of a 32-bit module, less a margin for fragmentation. */
const MEMORY_BYTES = 3 * 2 ** 30;
/** Memory that a system needs per entry and per row before it is solved, including temporary copies. */
const [ENTRY_BYTES, ROW_BYTES] = [64, 128];

/** An edge has up to four entries of `A`, and its own data take as much as eight more. */
const ENTRIES_PER_EDGE = 12;

let lastYield = 0;

const isYieldDue = () => performance.now() - lastYield > SLICE_MS;

/** Resolves after other tasks have run. Unlike a timer, it is not throttled. */
const nextTask = () => new Promise(resolve => {
  if (globalThis.setImmediate) return setImmediate(resolve);
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = () => { port1.close(); resolve(); };
  port2.postMessage(null);
}).then(() => { lastYield = performance.now(); });

const neededBytes = (entries, rows) => ENTRY_BYTES * entries + ROW_BYTES * rows;

function checkMemory(bytes, freeBytes) {
  if (!(bytes > freeBytes)) return;
  const [needed, free] = [bytes, freeBytes].map(it => Math.round(it / 2 ** 20));
  const message = `the system needs about ${needed} MiB, but WebAssembly has ${free} MiB free`;
  throw new SolveError('memory-budget', message, { hint: 'close other systems, or solve it on a server with `connect`' });
}

/** Like `toSystem`, but first rejects a system that can never fit. */
function toLocalSystem(A, b) {
  checkMemory(neededBytes(A?.values?.length || 0, b?.length || 0), MEMORY_BYTES);
  return toSystem(A, b);
}

/** Sends a request that has a system, after checking that there is room for it. */
function sendSystem(module, request, { size, layout, first, second, values, b, network }, ...more) {
  const entries = layout ? values.length : ENTRIES_PER_EDGE * network.edges.length;
  const bytes = neededBytes(entries, size), freeBytes = MEMORY_BYTES - module.call({ type: 'usage' }).bytes;
  checkMemory(bytes, freeBytes);
  // A live system can hold two factors for a moment.
  const free_bytes = Math.max(1, Math.floor((freeBytes - bytes) / 2));
  return module.call({ ...request, size, layout, network, free_bytes }, [...layout ? [first, second, values] : [], b, ...more]);
}

/** Converts the typed arrays of an edit to arrays, for JSON. */
const toPlainEdit = edit => edit.rows ? { ...edit, rows: [...edit.rows], cols: edit.cols && [...edit.cols], values: [...edit.values] } : edit;

/** Frees the systems that were never closed. */
const abandoned = new FinalizationRegistry(({ module, id }) => module.hasFailed || module.call({ type: 'close', id }));

class LocalLive {
  /** Resolves to the `module` and the system's `id` in it. */
  #opened;
  /** Resolves when all calls so far have finished. */
  #tail = Promise.resolve();
  #size;
  #hasEdges;
  #hasNetwork;
  #isClosed = false;
  /** Callbacks for the next update, or for `close`. */
  #waiting = new Set();

  constructor(system, { options, x0 }, isLive) {
    this.#size = system.size;
    this.#hasEdges = !system.layout;
    this.#hasNetwork = Boolean(system.network?.labels || system.network?.edges || system.network?.outputs.length);
    this.#opened = instance().then(module => {
      const { id } = sendSystem(module, { type: 'open', options, is_live: isLive }, system, ...x0 ? [x0] : []);
      abandoned.register(this, { module, id }, this);
      return { module, id };
    });
    // The first call reports the error.
    this.#opened.catch(() => {});
  }

  static async open(system, given, isLive) {
    const options = toOptions(given, isLive ? ['update_tolerance'] : []);
    options.signal?.throwIfAborted();
    const opened = new LocalLive(system, options, isLive);
    await opened.#opened;
    return opened;
  }

  static async solve(A, b, options) {
    const system = await LocalLive.open(toLocalSystem(A, b), options, false);
    try {
      return await system.#inOrder(opened => system.#settle(opened, options?.signal));
    } finally {
      await system.close();
    }
  }

  get size() { return this.#size; }

  add(...edit) { return this.#edit('add', ...edit); }

  set(...edit) { return this.#edit('set', ...edit); }

  async setEdge(edge, change) {
    await this.#update({ type: 'edit', edits: [toEdgeEdit(edge, change)] });
  }

  async replace(A, b) {
    if (this.#hasNetwork) throw networkReplacementError();
    const system = toLocalSystem(A, b);
    await this.#inOrder(({ module, id }) => {
      sendSystem(module, { type: 'replace', id }, system);
      this.#size = system.size;
      this.#notify();
    });
  }

  async read({ signal } = {}) {
    const { method, iterations, ...solution } = await abortable(this.#inOrder(opened => this.#settle(opened, signal)), signal);
    return solution;
  }

  async readSystem({ signal } = {}) {
    if (this.#hasEdges) throw hasEdgesError();
    const { arrays } = await abortable(this.#inOrder(opened => this.#call(opened, { type: 'system' })), signal);
    const [rowPointers, colIndices, values, b] = arrays;
    return { A: { size: b.length, values, rowPointers, colIndices }, b };
  }

  async readNetwork({ signal } = {}) {
    const { arrays: [injection], ...network } = await this.#query({ type: 'network' }, signal);
    return decodeNetwork({ ...network, injection });
  }

  async outputs(options) {
    const { names, signal } = toOutputQuery(options);
    return decodeOutputs(await abortable(this.#inOrder(async opened => {
      // The outputs of an unsolvable system can still be determined outside of its islands.
      await this.#run(opened, signal);
      return this.#call(opened, { type: 'outputs', names });
    }), signal));
  }

  async sensitivities(...given) {
    const { signal, ...query } = toSensitivityQuery(...given);
    return decodeSensitivities(await this.#query({ type: 'sensitivities', ...query }, signal));
  }

  async *whatIf(...given) {
    const { cases, report, signal } = toWhatIf(...given);
    signal?.throwIfAborted();
    // Not abortable, so that a query that has started is always ended.
    const { query, ...started } = await this.#query({
      type: 'start_query',
      cases: cases === 'each_edge' ? null : cases.map(({ name, edits }) => ({ name, edits: edits.map(toPlainEdit) })),
      report: report.outputs === 'all' ? { outputs: null } : report,
    });
    try {
      for (let index = 0, batch; (batch = await this.#query({ type: 'continue_query', query }, signal)).cases.length;) {
        for (const { error, ...result } of batch.cases) {
          signal?.throwIfAborted();
          if (this.#isClosed) throw closedError();
          yield decodeCase({ ...result, index: index++ }, started, report, error && toError(error));
        }
      }
    } finally {
      // Closing the system has ended its queries.
      this.#query({ type: 'end_query', query }).catch(() => {});
    }
  }

  async *watch(options) {
    const { names, deadBand = 0, signal } = toWatch(options);
    let previous, violated = [];
    for await (const { converged, error } of this.states({ indices: [], signal })) {
      if (!converged && !error) continue;
      const request = names ? { type: 'outputs', names } : { type: 'alerts', violated, dead_band: deadBand };
      const reply = await this.#inOrder(async opened => {
        await this.#run(opened, signal);
        return this.#call(opened, request);
      }).catch(failure => { if (!this.#isClosed) throw failure; });
      if (!reply) return;
      const result = decodeOutputs(reply);
      const key = names ? result.version : JSON.stringify(result.outputs.map(({ name, state }) => [name, state]));
      violated = result.outputs.filter(({ state }) => state === 'violated').map(({ name }) => name);
      if (key !== previous) yield result;
      previous = key;
    }
  }

  async *states({ indices, signal } = {}) {
    const followed = toFollowed(indices), opened = await abortable(this.#inOrder(it => it), signal);
    const getState = () => this.#isClosed ? undefined : this.#state(opened, followed);
    let previous;
    for await (const state of latest((publish, stop) => this.#follow(opened, () => publish(getState), stop), signal)) {
      // Work in the background changes at most the error bound.
      const key = state && [state.version, state.iteration, state.converged, state.errorBound, state.error?.code].join();
      if (state && key !== previous) yield state;
      previous = key;
    }
  }

  async close() {
    // A system that failed to open, was lost in a panic or is closed already needs nothing freed.
    await this.#inOrder(opened => {
      this.#isClosed = true;
      abandoned.unregister(this);
      this.#notify();
      this.#call(opened, { type: 'close' });
    }).catch(() => {});
  }

  /** Runs `task` after all earlier calls. */
  #inOrder(task) {
    const result = this.#tail.then(() => this.#opened).then(opened => this.#isClosed ? Promise.reject(closedError()) : task(opened));
    // A loop of short calls must not keep the event loop from running either.
    this.#tail = result.catch(() => {}).then(() => isYieldDue() ? nextTask() : undefined);
    return result;
  }

  #call({ module, id }, request, arrays) {
    return module.call({ ...request, id }, arrays);
  }

  #notify() {
    this.#waiting.forEach(wake => wake());
  }

  #query(request, signal) {
    return abortable(this.#inOrder(opened => this.#call(opened, request)), signal);
  }

  async #edit(...edit) {
    const edits = toEdits(...edit), { change, rows, cols, values } = edits;
    if (Array.isArray(rows) || Array.isArray(cols)) await this.#update({ type: 'edit', edits: [toPlainEdit(edits)] });
    else await this.#update({ type: 'update', change }, [values, rows, ...cols ? [cols] : []]);
  }

  #update(request, arrays) {
    return this.#inOrder(opened => {
      this.#call(opened, request, arrays);
      this.#notify();
    });
  }

  /** Runs the solver until the system is settled, or returns the error that has stopped it. */
  async #run(opened, signal) {
    for (;;) {
      signal?.throwIfAborted();
      const { is_settled, error } = this.#call(opened, { type: 'run', milliseconds: SLICE_MS, until: 'settled' });
      if (error || is_settled) return error;
      await nextTask();
    }
  }

  async #settle(opened, signal) {
    const error = await this.#run(opened, signal);
    if (error) throw toError(error);
    const { arrays: [x], accuracyWarning, errorBound, ...rest } = this.#call(opened, { type: 'solution' });
    return { x, errorBound: errorBound ?? Infinity, ...rest, ...accuracyWarning && { accuracyWarning } };
  }

  /** Solves, and then prepares for later updates and searches for a proof of the bound, until `stop` or `close`. */
  async #follow(opened, onProgress, stop) {
    let wake = () => {}, isIdle, until = 'settled';
    const onUpdate = () => { [isIdle, until] = [false, 'settled']; wake(); };
    this.#waiting.add(onUpdate);
    stop.addEventListener('abort', onUpdate);
    try {
      while (!stop.aborted && !this.#isClosed) {
        const { is_settled, is_idle, error } = this.#call(opened, { type: 'run', milliseconds: SLICE_MS, until });
        [isIdle, until] = [is_idle || Boolean(error), is_settled ? 'idle' : 'settled'];
        onProgress();
        await nextTask();
        if (isIdle) await new Promise(resolve => { wake = resolve; });
      }
    } finally {
      this.#waiting.delete(onUpdate);
    }
  }

  #state(opened, followed) {
    const unknown = followed?.find(index => index >= this.#size);
    if (unknown !== undefined) throw errorFor('unknown-index', `indices: expected less than ${this.#size}, found ${unknown}`);
    const { arrays: [x], errorBound, strategy, error, ...rest } = this.#call(opened, { type: 'state' }, followed && [followed]);
    return { x, ...rest, errorBound: errorBound ?? Infinity, ...strategy && { strategy }, ...error && { error: toError(error) } };
  }
}

export const solve = (A, b, options) => LocalLive.solve(A, b, options);

export async function live(A, b, given) {
  const { network, options } = takeNetwork(given);
  return LocalLive.open({ ...toLocalSystem(A, b), network }, options, true);
}

export const network = async (definition, options) => LocalLive.open(toEdgeSystem(definition), options, true);

export class SublinearSolver extends LocalLive {
  constructor(data, rows, cols, vector, options) {
    if (rows !== cols) throw new InvalidSystem('invalid-system', `expected a square matrix, found ${rows} × ${cols}`);
    const { values, row_indices, col_indices, row_pointers, col_pointers } = data ?? {};
    const isDense = Object.keys(data ?? {}).length === 1 && values?.length === rows * cols;
    const A = isDense
      ? Array.from({ length: rows }, (_, row) => Array.prototype.slice.call(values, row * cols, (row + 1) * cols))
      : { size: rows, values, rowIndices: row_indices, colIndices: col_indices, rowPointers: row_pointers, colPointers: col_pointers };
    super(toLocalSystem(A, vector), toOptions(options, ['update_tolerance']), true);
  }
}
