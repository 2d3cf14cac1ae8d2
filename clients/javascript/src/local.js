// The solver in WebAssembly.

import { Editable, encodeCase, encodeEdits } from './edits.js';
import { InvalidSystem, SolveError, closedError } from './errors.js';
import { checkIndices, describe, invalid, toFollowed, toOptions, toSystem } from './input.js';
import { InputTimes } from './input_times.js';
import { latest } from './latest.js';
import { countTerms, decodeInputs } from './named_inputs.js';
import {
  Labels,
  awaitable,
  checkUsableDespite,
  decodeCase,
  decodeNetwork,
  decodeOutputs,
  decodeSensitivities,
  hasEdgesError,
  networkReplacementError,
  recordAlerts,
  takeNetwork,
  toEdgeSystem,
  toInputQuery,
  toOutputQuery,
  toSensitivityQuery,
  toWatch,
  toWhatIf,
} from './network.js';
import { abortable } from './signals.js';
import { instance, toError } from './wasm.js';

/** @import * as api from './index.js' */

/** Time for which the solver runs before it yields to the event loop. It cannot interrupt a factorization. */
const SLICE_MS = 8;

/** The memory of a 32-bit module, less a margin for fragmentation. */
const MEMORY_BYTES = 3 * 2 ** 30;
/** Memory that a system needs per entry before it is solved, including temporary copies. */
const ENTRY_BYTES = 64;
/** The same per row. */
const ROW_BYTES = 128;

/** An edge has up to four entries of `A`, and its own data take as much as eight more. */
const ENTRIES_PER_EDGE = 12;
/** An input, and each entry or edge that depends on it, takes as much memory as this many entries. */
const ENTRIES_PER_INPUT_TERM = 8;

let lastYield = 0;

const isYieldDue = () => performance.now() - lastYield > SLICE_MS;

/** Calls `callback` after other tasks have run. Unlike a timer, it is not throttled. */
function scheduleTask(callback) {
  if (globalThis.setImmediate) {
    globalThis.setImmediate(callback);
    return;
  }

  const { port1, port2 } = new MessageChannel();
  port1.onmessage = () => {
    port1.close();
    callback();
  };
  port2.postMessage(null);
}

async function nextTask() {
  await new Promise(scheduleTask);
  lastYield = performance.now();
}

const neededBytes = (entries, rows) => ENTRY_BYTES * entries + ROW_BYTES * rows;

function checkMemory(bytes, freeBytes) {
  if (!(bytes > freeBytes)) return;
  const needed = Math.round(bytes / 2 ** 20);
  const free = Math.round(freeBytes / 2 ** 20);
  const message = `the system needs about ${needed} MiB, but WebAssembly has ${free} MiB free`;
  throw new SolveError('memory-budget', message, {
    hint: 'close other systems, or solve it on a server with `connect`',
  });
}

/** Like `toSystem`, but first rejects a system that can never fit. */
function toLocalSystem(A, b) {
  checkMemory(neededBytes(A?.values?.length || 0, b?.length || 0), MEMORY_BYTES);
  return toSystem(A, b);
}

/** Sends a request that has a system, after checking that there is room for it. */
function sendSystem(module, request, system, x0) {
  const { size, layout, first, second, values, b, network } = system;
  const entries = layout ? values.length : ENTRIES_PER_EDGE * network.edges.length;
  const inputs = network?.inputs ?? [];
  const inputTerms = inputs.reduce((sum, input) => sum + 1 + countTerms(input), 0);
  const bytes = neededBytes(entries + ENTRIES_PER_INPUT_TERM * inputTerms, size);
  const freeBytes = MEMORY_BYTES - module.call({ type: 'usage' }).bytes;
  checkMemory(bytes, freeBytes);

  const arrays = layout ? [first, second, values, b] : [b];
  if (x0) arrays.push(x0);

  const fields = {
    size,
    layout,
    network: network && encodeNetwork(network, b),
    inputs,
    // A live system can hold two factors for a moment.
    free_bytes: Math.max(1, Math.floor((freeBytes - bytes) / 2)),
  };
  return module.call({ ...request, ...fields }, arrays);
}

// These functions convert to and from the JSON of the solver's Rust types.

/** @type {(item: any) => object} */
const nestLimits = ({ min, max, ...rest }) => ({ ...rest, limits: { min, max } });
/** @type {(item: any) => object} */
const flattenLimits = ({ limits, ...rest }) => ({ ...rest, ...limits });

const encodeOutput = ({ indices, values, ...rest }) => ({
  ...nestLimits(rest),
  terms: indices.map((id, k) => [id, values[k]]),
});
const decodeOutput = ({ terms, ...rest }) => ({
  ...flattenLimits(rest),
  indices: terms.map(([index]) => index),
  values: terms.map(([, value]) => value),
});

const encodeNetwork = ({ labels, edges, ground = [], outputs }, b) => ({
  order: b.length,
  labels,
  edges: edges?.map(nestLimits),
  b: edges ? [...b] : [],
  ground,
  outputs: outputs.map(encodeOutput),
});

const encodeSelection = names => (Array.isArray(names) ? { Listed: names } : 'All');

function encodeReport(report) {
  if (report === 'limits') return 'Limits';
  return {
    Outputs: report.outputs && encodeSelection(report.outputs),
    Entries: report.entries,
    LargestMoves: report.largest_moves,
  };
}

/** Returns text that differs between states that are worth reporting. Background work changes at most the error bound. */
function stateKey({ version, iteration, converged, errorBound, error }) {
  return [version, iteration, converged, errorBound, error?.code].join();
}

/** Frees the systems that were never closed. */
const abandoned = new FinalizationRegistry(({ module, id }) => {
  if (!module.hasFailed) module.call({ type: 'close', id });
});

/** @implements {api.Live} */
class LocalLive extends Editable {
  /** Resolves to the `module` and the system's `id` in it. */
  #opened;
  /** Resolves when all calls so far have finished. */
  #tail = Promise.resolve();
  /** @type {number} */
  #size;
  #labels = new Labels();
  #inputTimes;
  #hasEdges;
  #hasNetwork;
  #isClosed = false;
  /**
   * Callbacks for the next update, or for `close`.
   * @type {Set<() => void>}
   */
  #waiting = new Set();

  constructor(system, { options, x0 }, isLive) {
    super(edits => this.#applyEdits(edits));

    const { labels, edges, inputs, outputs } = system.network ?? {};
    this.#size = system.size;
    if (labels) this.#labels.update(system.size, labels.entries());
    this.#inputTimes = new InputTimes(inputs ?? []);
    this.#hasEdges = !system.layout;
    this.#hasNetwork = Boolean(labels || edges || inputs || outputs?.length);

    this.#opened = instance().then(module => {
      const { id } = sendSystem(module, { type: 'open', options, is_live: isLive }, system, x0);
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

  get size() {
    return this.#size;
  }

  async replace(A, b) {
    const system = toLocalSystem(A, b);
    await this.#inOrder(({ module, id }) => {
      if (this.#hasNetwork) throw networkReplacementError();
      sendSystem(module, { type: 'replace', id }, system);
      this.#size = system.size;
      this.#notify();
    });
  }

  /** @param {api.Abortable} [options] */
  async read({ signal } = {}) {
    const settling = this.#inOrder(opened => this.#settle(opened, signal));
    const { method, iterations, ...solution } = await abortable(settling, signal);
    return solution;
  }

  /** @param {api.Abortable} [options] */
  async readSystem({ signal } = {}) {
    if (this.#hasEdges) throw hasEdgesError();
    const { arrays } = await this.#query({ type: 'system' }, signal);
    const [rowPointers, colIndices, values, b] = arrays;
    return { A: { size: b.length, values, rowPointers, colIndices }, b };
  }

  /** @param {api.Abortable} [options] */
  async readNetwork({ signal } = {}) {
    const { edges, outputs, ...network } = await this.#query({ type: 'network' }, signal);
    return decodeNetwork({ ...network, edges: edges?.map(flattenLimits), outputs: outputs.map(decodeOutput) });
  }

  async inputs(options) {
    const { names, state, signal } = toInputQuery(options);
    const reading = this.#inOrder(opened => {
      const { system_version, inputs } = this.#call(opened, { type: 'inputs', names });
      // Without agents, no input is doubtful.
      const selected = state === 'doubtful' ? [] : inputs;
      const timed = selected.map(input => ({ ...input, time: this.#inputTimes.timeOf(input.name) }));
      return decodeInputs({ system_version, inputs: timed });
    });
    return abortable(reading, signal);
  }

  async outputs(options) {
    const { names, signal } = toOutputQuery(options);
    const reading = this.#inOrder(async opened => {
      const error = await this.#run(opened, signal);
      const reply = this.#call(opened, { type: 'outputs', selection: encodeSelection(names) });
      if (error) checkUsableDespite(toError(error), reply.outputs);
      return decodeOutputs(reply);
    });
    return abortable(reading, signal);
  }

  async sensitivities(...given) {
    const { signal, ...query } = toSensitivityQuery(...given);
    return decodeSensitivities(await this.#query({ type: 'sensitivities', ...query }, signal));
  }

  whatIf(...given) {
    return awaitable(this.#whatIf(...given));
  }

  async *#whatIf(...given) {
    const { cases, report, signal } = toWhatIf(...given);
    signal?.throwIfAborted();

    // Not abortable, so that a query that has started is always ended.
    const { query, ...started } = await this.#query({
      type: 'start_query',
      cases: cases === 'each_edge' ? null : cases.map(encodeCase),
      report: encodeReport(report),
    });

    try {
      let index = 0;
      for (;;) {
        const batch = await this.#query({ type: 'continue_query', query }, signal);
        if (!batch.cases.length) break;

        for (const { name, result, error } of batch.cases) {
          signal?.throwIfAborted();
          if (this.#isClosed) throw closedError();
          yield decodeCase({ ...result, name, index: index++ }, started, report, error && toError(error));
        }
      }
    } finally {
      // Closing the system has ended its queries.
      this.#query({ type: 'end_query', query }).catch(() => {});
    }
  }

  async *watch(options) {
    const { names, deadBand = 0, signal } = toWatch(options);
    const alerts = new Map();
    let previous;

    for await (const { converged, error } of this.states({ indices: [], signal })) {
      if (!converged && !error) continue;
      const request = names
        ? { type: 'outputs', selection: encodeSelection(names) }
        : { type: 'alerts', reported: Object.fromEntries(alerts), dead_band: deadBand };
      const reply = await this.#runAndQuery(request, signal).catch(failure => {
        if (!this.#isClosed) throw failure;
      });
      if (!reply) return;

      recordAlerts(alerts, reply.outputs);
      const hasChanged = names ? reply.system_version !== previous : reply.outputs.length > 0;
      if (hasChanged || previous === undefined) yield decodeOutputs(reply);
      previous = reply.system_version;
    }
  }

  /** @param {api.FollowOptions} [options] */
  async *states({ indices, signal } = {}) {
    const followed = toFollowed(indices);
    const checking = this.#inOrder(opened => {
      this.#checkLabels(followed ?? []);
      return opened;
    });
    const opened = await abortable(checking, signal);

    const getState = () => (this.#isClosed ? undefined : this.#state(opened, followed));
    const produce = (publish, stop) => this.#follow(opened, () => publish(getState), stop);
    let previous;
    for await (const state of latest(produce, signal)) {
      const key = state && stateKey(state);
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
    const result = this.#tail
      .then(() => this.#opened)
      .then(opened => (this.#isClosed ? Promise.reject(closedError()) : task(opened)));
    // A loop of short calls must not keep the event loop from running either.
    this.#tail = result.catch(() => {}).then(() => (isYieldDue() ? nextTask() : undefined));
    return result;
  }

  #call({ module, id }, request, arrays) {
    return module.call({ ...request, id }, arrays);
  }

  #notify() {
    for (const wake of this.#waiting) wake();
  }

  #query(request, signal) {
    const reply = this.#inOrder(opened => this.#call(opened, request));
    return abortable(reply, signal);
  }

  /** Also queries an unsolvable system, whose outputs can still be determined outside of its islands. */
  #runAndQuery(request, signal) {
    return this.#inOrder(async opened => {
      await this.#run(opened, signal);
      return this.#call(opened, request);
    });
  }

  #checkLabels(followed) {
    const missing = this.#labels.locate(followed).indexOf(undefined);
    if (missing >= 0) throw invalid('unknown-name', `indices[${missing}]`, 'a label', describe(followed[missing]));
  }

  #applyEdits(edits) {
    const [{ change, rows, cols, values }] = edits;
    const hasLabels = Array.isArray(rows) || Array.isArray(cols);

    return this.#inOrder(opened => {
      if (change && !hasLabels) {
        // Typed arrays are copied into the module without a conversion to JSON.
        const arrays = cols ? [values, rows, cols] : [values, rows];
        this.#call(opened, { type: 'update', change }, arrays);
      } else {
        this.#applyAsJson(opened, edits);
      }
      this.#notify();
    });
  }

  #applyAsJson(opened, given) {
    const now = Date.now();
    const edits = given.map(edit => this.#inputTimes.withoutLateValues(edit, now));
    const { timestamp, ...update } = encodeEdits(edits);
    const { size, labels } = this.#call(opened, { type: 'edit', update });

    this.#size = size;
    if (labels.length) this.#labels.update(size, labels);
    for (const edit of edits) this.#inputTimes.record(edit, now);
    if (update.add_inputs?.length) this.#hasNetwork = true;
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

    const { arrays, accuracyWarning, errorBound, ...rest } = this.#call(opened, { type: 'solution' });
    return {
      x: arrays[0],
      ...this.#labels.field(),
      errorBound: errorBound ?? Infinity,
      doubtfulInputs: 0,
      ...rest,
      ...(accuracyWarning && { accuracyWarning }),
    };
  }

  /** Solves, and then prepares for later updates and searches for a proof of the bound, until `stop` or `close`. */
  async #follow(opened, onProgress, stop) {
    /** @type {(value?: unknown) => void} */
    let wake = () => {};
    let isIdle;
    let until = 'settled';
    const onUpdate = () => {
      isIdle = false;
      until = 'settled';
      wake();
    };

    this.#waiting.add(onUpdate);
    stop.addEventListener('abort', onUpdate);

    try {
      while (!stop.aborted && !this.#isClosed) {
        const { is_settled, is_idle, error } = this.#call(opened, { type: 'run', milliseconds: SLICE_MS, until });
        isIdle = is_idle || Boolean(error);
        until = is_settled ? 'idle' : 'settled';
        onProgress();
        await nextTask();
        if (isIdle)
          await new Promise(resolve => {
            wake = resolve;
          });
      }
    } finally {
      this.#waiting.delete(onUpdate);
    }
  }

  #state(opened, followed) {
    checkIndices(followed, this.#size);
    const positions = followed && this.#labels.locate(followed);
    const input = positions && [Uint32Array.from(positions, position => position ?? 0)];
    const { arrays, errorBound, strategy, error, ...rest } = this.#call(opened, { type: 'state' }, input);

    const [x] = arrays;
    for (const [k, position] of positions?.entries() ?? []) {
      if (position === undefined) x[k] = NaN;
    }

    return {
      x,
      ...this.#labels.field(positions),
      ...rest,
      errorBound: errorBound ?? Infinity,
      doubtfulInputs: 0,
      ...(strategy && { strategy }),
      ...(error && { error: toError(error) }),
    };
  }
}

/** @type {typeof api.solve} */
export const solve = (A, b, options) => LocalLive.solve(A, b, options);

/** @type {typeof api.live} */
export async function live(A, b, given) {
  const { network, options } = takeNetwork(given);
  return LocalLive.open({ ...toLocalSystem(A, b), network }, options, true);
}

/** @type {typeof api.network} */
export const network = async (definition, options) => LocalLive.open(toEdgeSystem(definition), options, true);

/** Converts the `data` of a square matrix in the HTTP API to the argument of `live`. */
function toMatrix(data, size) {
  const { values, row_indices, col_indices, row_pointers, col_pointers } = data;

  const isDense = Object.keys(data).length === 1 && values?.length === size * size;
  if (isDense) {
    const rowAt = row => Array.prototype.slice.call(values, row * size, (row + 1) * size);
    return Array.from({ length: size }, (_, row) => rowAt(row));
  }

  return {
    size,
    values,
    rowIndices: row_indices,
    colIndices: col_indices,
    rowPointers: row_pointers,
    colPointers: col_pointers,
  };
}

export class SublinearSolver extends LocalLive {
  constructor(data, rows, cols, vector, options) {
    if (rows !== cols) throw new InvalidSystem('invalid-system', `expected a square matrix, found ${rows} × ${cols}`);
    const A = toMatrix(data ?? {}, rows);
    super(toLocalSystem(A, vector), toOptions(options, ['update_tolerance']), true);
  }
}
