// A subscriber's copy of a session's state, which is built from its frames.

import { checkIndices } from '../input.js';
import { Labels } from '../network.js';
import { decodeAccuracy } from './encoding.js';
import { solverError } from './problems.js';

/** @import * as api from '../index.js' */

export class Replica {
  /** Only frames that produce a new state change these two in place, because a state copies them lazily. */
  #x = new Float64Array(0);
  #labels = new Labels();
  #indices;
  /** The last frame with a residual. */
  #progress = {};
  #strategy;
  /** The solver's last `error` and its `version`. The server does not repeat it for later versions that fail alike. */
  #failure;
  /** @type {number} */
  #settledVersion;

  constructor(indices, settledVersion = -1) {
    this.#indices = indices;
    this.#settledVersion = settledVersion;
  }

  /** The solver's last error, unless the system has been solved since. */
  get error() {
    return this.#failure?.version > this.#settledVersion ? this.#failure.error : undefined;
  }

  get size() {
    return this.#x.length;
  }

  /** Applies a frame. If it produces a new state, returns a getter for it, valid until the next such frame. */
  apply(frame) {
    const settledVersion = frame.settled_version ?? (frame.converged ? frame.system_version : -1);
    this.#settledVersion = Math.max(this.#settledVersion, settledVersion);

    switch (frame.type) {
      case 'session_opened':
        return this.#restart(frame.analysis.order);
      case 'system_replaced':
        this.#progress = {};
        this.#strategy = undefined;
        this.#failure = undefined;
        return this.#restart(frame.unknowns);
      case 'snapshot':
        return this.#overwrite(frame);
      case 'solution':
        this.#overwrite(frame);
        return this.#state(frame);
      case 'iteration_update':
        this.#patch(frame.x_partial);
        this.#progress = frame;
        this.#strategy = frame.strategy ?? this.#strategy;
        return this.#state(frame);
      case 'error':
        return this.#fail(frame);
    }
  }

  #resize(size) {
    const old = this.#x.subarray(0, size);
    this.#x = new Float64Array(size);
    this.#x.set(old);
  }

  #write(indices, values) {
    for (let i = 0; i < values.length; i++) this.#x[indices ? indices[i] : i] = values[i];
  }

  #restart(size) {
    this.#resize(size);
    this.#labels = new Labels();
  }

  #patch({ indices, values, unknowns, labels = [] }) {
    if (unknowns !== undefined) {
      if (unknowns !== this.size) this.#resize(unknowns);
      this.#labels.update(unknowns, labels);
    }
    this.#write(indices, values);
  }

  #overwrite(frame) {
    this.#restart(frame.unknowns);
    if (frame.labels) {
      const labelsByPosition = frame.labels.map((label, i) => [frame.indices?.[i] ?? i, label]);
      this.#labels.update(frame.unknowns, labelsByPosition);
    }
    this.#write(frame.indices, frame.x);
    this.#progress = frame;
  }

  #fail(frame) {
    const error = solverError(frame);
    const { system_version } = frame;
    if (!error) return undefined;
    this.#failure = { error, version: system_version };
    return this.#state({ ...this.#progress, system_version, converged: false, error_bound: undefined });
  }

  /** @returns {() => api.State} */
  #state(frame) {
    const x = this.#x;
    const labels = this.#labels;
    const indices = this.#indices;
    const strategy = this.#strategy;
    const { error } = this;
    const { system_version: version, converged = false } = frame;

    return () => {
      checkIndices(indices, x.length);
      const positions = indices && labels.locate(indices);
      return {
        x: positions ? Float64Array.from(positions, position => x[position] ?? NaN) : x.slice(),
        ...labels.field(positions),
        size: x.length,
        version,
        converged,
        iteration: frame.iteration ?? 0,
        relativeResidual: frame.relative_residual ?? Infinity,
        ...decodeAccuracy(frame),
        ...(strategy && { strategy: { name: strategy.name, elapsedMs: strategy.elapsed_ms } }),
        ...(error && { error }),
      };
    };
  }
}
