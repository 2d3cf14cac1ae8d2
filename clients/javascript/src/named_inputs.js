// Named inputs: checks their definitions and values, and converts them to and from the JSON of both backends.

import { describe, invalid, isIndex, listed, typeName } from './input.js';
import { ANY, ID, NAME, NUMBER, checked, checkedValue, listOf, optional, rule, toEdgeIds } from './rules.js';

/** @import * as api from './index.js' */

/** The most agents that a session can have. */
const MAX_REPORTERS = 4096;
/** The latest time that a server accepts in any request, in milliseconds since 1970. */
const MAX_TIME_MS = 9e12;

/**
 * Returns whether a time is one of the years 2001 to 2286 in seconds. Its values would be older than all others.
 * @type {(milliseconds: number) => boolean}
 */
const looksLikeSeconds = milliseconds => milliseconds >= 1e9 && milliseconds < 1e10;

const QUORUM = rule(
  `an integer from 1 to ${MAX_REPORTERS}`,
  count => isIndex(count) && count >= 1 && count <= MAX_REPORTERS,
);
const TIME = rule('a Date, or milliseconds since 1970', time => {
  const milliseconds = time instanceof Date ? time.getTime() : time;
  return Number.isFinite(milliseconds) && milliseconds >= 0 && milliseconds <= MAX_TIME_MS;
});

const BOOLEAN = rule('true or false', value => typeof value === 'boolean');
const INPUT = {
  name: NAME,
  value: optional(NUMBER),
  b: ANY,
  matrix: ANY,
  edges: ANY,
  binary: optional(BOOLEAN),
  expected: optional(NUMBER),
  minReporters: optional(QUORUM),
};
const MATRIX = { rows: listOf(ID), cols: listOf(ID), values: listOf(NUMBER) };

/**
 * Returns the `[name, number]` pairs of an object.
 * @param {any} given
 * @param {string} path
 * @param {string} code
 * @returns {[string, number][]}
 */
export function toNamedValues(given, path, code) {
  if (typeName(given) !== 'Object')
    throw invalid(code, path, 'a plain object with a number for each name', describe(given));

  return Object.entries(given).map(([name, value]) => [
    checkedValue(name, NAME, `a name in ${path}`, code),
    checkedValue(value, NUMBER, `${path}[${describe(name)}]`, code),
  ]);
}

/** @type {(given: any, path: string, code: string) => object} */
function toMatrixTerms(given, path, code) {
  const { rows, cols, values } = checked(given, MATRIX, path, code);
  for (const [field, list] of Object.entries({ cols, values })) {
    if (list.length !== rows.length)
      throw invalid(code, `${path}.${field}`, `length ${rows.length}`, `length ${list.length}`);
  }
  return { rows: [...rows], cols: [...cols], values: [...values] };
}

/**
 * Returns the definitions of inputs in the form of the HTTP API.
 * @param {any} given
 * @param {string} code
 */
export function toInputs(given, code) {
  return Array.from(listed(given), (input, k) => {
    const path = `inputs[${k}]`;
    const { name, value, b, matrix, edges, binary, expected, minReporters } = checked(input, INPUT, path, code);
    return {
      name,
      value: value ?? undefined,
      b: b == null ? undefined : Object.fromEntries(toNamedValues(b, `${path}.b`, code)),
      matrix: matrix == null ? undefined : toMatrixTerms(matrix, `${path}.matrix`, code),
      edges: edges == null ? undefined : toEdgeIds(edges, `${path}.edges`, code),
      binary: binary || undefined,
      expected: expected ?? undefined,
      min_reporters: minReporters ?? undefined,
    };
  });
}

/** @type {(given: any) => string[]} */
export const toInputNames = given =>
  Array.from(listed(given), (name, k) => checkedValue(name, NAME, `names[${k}]`, 'invalid-costs'));

/**
 * Returns the edit for the arguments of `setInputs`.
 * @param {any} values
 * @param {any} [options]
 */
export function toInputValues(values, options) {
  const inputs = toNamedValues(values, 'values', 'invalid-costs');
  const { time } = checked(options ?? {}, { time: optional(TIME) }, 'options', 'invalid-request');
  if (time == null) return { inputs, timestamp: undefined };

  const timestamp = Number(time);
  if (looksLikeSeconds(timestamp))
    throw invalid('invalid-request', 'options.time', TIME.expected, `${timestamp}, which looks like seconds`);
  return { inputs, timestamp };
}

/**
 * Returns the number of entries and edges that depend on a result of `toInputs`.
 * @type {(input: any) => number}
 */
export const countTerms = ({ b = {}, matrix, edges = [] }) =>
  Object.keys(b).length + (matrix?.values.length ?? 0) + edges.length;

/** @type {(input: any) => api.Input} */
export const decodeInput = ({ min_reporters, ...rest }) => ({
  ...rest,
  ...(min_reporters && { minReporters: min_reporters }),
});

/** @type {(input: any) => api.InputValue} */
const decodeInputValue = ({ name, value, time, state = 'good', reporters = [], min_reporters }) => ({
  name,
  value,
  ...(time != null && { time: new Date(time) }),
  state,
  reporters: reporters.map(({ node_id, value, silent }) => ({ agent: node_id, value, silent: Boolean(silent) })),
  ...(min_reporters && { minReporters: min_reporters }),
});

/** @type {(response: any) => api.Inputs} */
export const decodeInputs = ({ system_version, inputs }) => ({
  version: system_version,
  inputs: inputs.map(decodeInputValue),
});
