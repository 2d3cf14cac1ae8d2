// Orders the values of inputs by their times in WebAssembly, with the rules of a server.

import { invalid } from './input.js';

const MAX_AHEAD_MS = 300_000;
/** A clock that is this close to ours counts as correct. */
const CLOCK_TOLERANCE_MS = 2000;

/**
 * Returns whether a value of this `time` precedes the one of `mark`. A clock that was fast leaves a mark in the future,
 * which would block every value until then. Such a mark yields to a correct clock.
 * @type {(time: number, mark: number, now: number) => boolean}
 */
function isLate(time, mark, now) {
  const wasFast = mark > now + 2 * CLOCK_TOLERANCE_MS;
  const isCorrect = Math.abs(time - now) <= CLOCK_TOLERANCE_MS;
  return time < mark && !(wasFast && isCorrect);
}

export class InputTimes {
  /**
   * For each input, the `time` of its value, and the latest time that the caller has given as `mark`.
   * @type {Map<string, { time: number, mark: number }>}
   */
  #records = new Map();
  #names;

  /** @param {{ name: string }[]} inputs The definitions with which the system opens. */
  constructor(inputs) {
    this.#names = new Set(inputs.map(({ name }) => name));
  }

  /** @param {string} name */
  timeOf(name) {
    return this.#records.get(name)?.time;
  }

  /**
   * Returns an edit without the values of inputs that have newer ones.
   * @param {any} edit
   * @param {number} now
   */
  withoutLateValues(edit, now) {
    const { inputs, timestamp } = edit;
    if (timestamp === undefined) return edit;
    if (timestamp > now + MAX_AHEAD_MS) {
      const found = `${Math.round((timestamp - now) / 1000)} seconds ahead`;
      throw invalid('invalid-request', 'time', 'at most five minutes ahead of the clock', found);
    }
    return { ...edit, inputs: inputs.filter(([name]) => !isLate(timestamp, this.#markOf(name), now)) };
  }

  /**
   * Records an edit that has been applied. A redefinition with a value sets its input, unlike a first definition.
   * @param {any} edit
   * @param {number} now
   */
  record({ remove_inputs = [], add_inputs = [], inputs = [], timestamp }, now) {
    const recordValue = name => {
      this.#records.set(name, { time: timestamp ?? now, mark: timestamp ?? this.#markOf(name) });
    };

    for (const name of remove_inputs) {
      this.#names.delete(name);
      this.#records.delete(name);
    }
    for (const { name, value } of add_inputs) {
      if (value !== undefined && this.#names.has(name)) recordValue(name);
      this.#names.add(name);
    }
    for (const [name] of inputs) recordValue(name);
  }

  /** @param {string} name */
  #markOf(name) {
    return this.#records.get(name)?.mark ?? -Infinity;
  }
}
