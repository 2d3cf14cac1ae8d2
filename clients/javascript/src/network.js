// Networks and their queries: checks the caller's input, and converts results from the JSON that both backends return.

import { InvalidOption, InvalidSystem } from './errors.js';
import { describe, floats, invalid, isId, isList, isName, listed, toEdits } from './input.js';
import { decodeInput, toInputNames, toInputValues, toInputs } from './named_inputs.js';
import {
  ANY,
  ARRAY,
  COUNT,
  ID,
  NAME,
  NUMBER,
  checked,
  checkedValue,
  listOf,
  optional,
  rule,
  toEdgeIds,
} from './rules.js';

/** @import * as api from './index.js' */

const IDS = listOf(ID);
const NUMBERS = listOf(NUMBER);
const NAMES = rule('a non-empty array of strings', list => listOf(NAME).isValid(list) && list.length > 0);
const LABEL = rule('a string of at most 256 bytes', label => label === '' || isName(label));
const END = rule('an index, a label, or null for the ground', end => end === null || isId(end));
const SELECTION = rule('"all", or an array of indices and names', given => given === 'all' || IDS.isValid(given));
const DEAD_BAND = rule('a non-negative number', value => Number.isFinite(value) && value >= 0);
const DOUBTFUL = rule('"doubtful"', state => state === 'doubtful');
const ALARM_ID = rule('the ID of an alarm, or 0', id => Number.isSafeInteger(id) && id >= 0);
const FUNCTION = rule('a function', value => typeof value === 'function');
const SIGNAL = rule('an AbortSignal', signal => Boolean(signal.throwIfAborted));

const LIMITS = { min: optional(NUMBER), max: optional(NUMBER), limit: optional(NUMBER) };
const EDGE = {
  name: optional(NAME),
  from: END,
  to: END,
  weight: NUMBER,
  shift: optional(NUMBER),
  offset: optional(NUMBER),
  ...LIMITS,
};
const OUTPUT = { name: NAME, indices: IDS, values: NUMBERS, offset: optional(NUMBER), ...LIMITS };
const ANNOTATIONS = { labels: optional(listOf(LABEL)), inputs: optional(ARRAY), outputs: optional(ARRAY) };
const NETWORK = { edges: ARRAY, b: ANY, ground: ANY, ...ANNOTATIONS };
const REPORT = { outputs: optional(SELECTION), entries: optional(IDS), largestMoves: optional(COUNT) };

/** Returns the rule for one number that applies to `count` items, or a number for each. */
function numberPerItem(count, noun) {
  return rule(`a finite number, or one for each ${noun}`, value => {
    if (Number.isFinite(value)) return true;
    return NUMBERS.isValid(value) && value.length === count;
  });
}

/** Returns the number of item `k` from a value that satisfies `numberPerItem`, or `undefined` if there is no value. */
function numberAt(value, k) {
  if (isList(value)) return value[k];
  return value ?? undefined;
}

/** Returns `{ min, max }`, either of which may be undefined. */
function toLimits({ min, max, limit }, path, code) {
  if (limit == null) return { min: min ?? undefined, max: max ?? undefined };
  if (min != null || max != null) throw invalid(code, path, 'either `limit`, or `min` and `max`', 'both');
  return { min: -limit, max: limit };
}

function toEdge(edge, k, code, defaultName) {
  const path = `edges[${k}]`;
  const { name, from, to, weight, shift, offset } = checked(edge, EDGE, path, code);
  return {
    name: name ?? defaultName(edge),
    from,
    to,
    weight,
    shift: shift ?? 0,
    offset: offset ?? 0,
    ...toLimits(edge, path, code),
  };
}

function toGround(given, k) {
  if (isId(given)) return { node: given, potential: 0 };
  const { node, potential } = checked(given, { node: ID, potential: NUMBER }, `ground[${k}]`, 'invalid-system');
  return { node, potential };
}

function toOutput(output, k) {
  const code = 'invalid-system';
  const path = `outputs[${k}]`;
  const { name, indices, values, offset } = checked(output, OUTPUT, path, code);
  if (values.length !== indices.length)
    throw invalid(code, `${path}.values`, `length ${indices.length}`, `length ${values.length}`);
  return { name, indices: [...indices], values: [...values], offset: offset ?? 0, ...toLimits(output, path, code) };
}

/** Returns the `network` that the options of `live` describe, if any, and the remaining `options`. */
export function takeNetwork(given) {
  if (Object.keys(ANNOTATIONS).every(field => given?.[field] === undefined)) return { options: given };
  const { labels, inputs, outputs, ...options } = given;
  checked({ labels, inputs, outputs }, ANNOTATIONS, 'options', 'invalid-system');
  const network = {
    labels: labels ? [...labels] : undefined,
    inputs: inputs?.length ? toInputs(inputs, 'invalid-system') : undefined,
    outputs: Array.from(outputs ?? [], toOutput),
  };
  return { network, options };
}

/** Returns `{ size, b, network }` for the argument of `network`. */
export function toEdgeSystem(definition) {
  const code = 'invalid-system';
  const { edges, ground, labels, inputs, outputs } = checked(definition, NETWORK, 'network', code);
  const b = floats(definition.b, 'b', code);
  const network = {
    ...takeNetwork({ labels, inputs, outputs: outputs ?? [] }).network,
    edges: Array.from(edges, (edge, k) => toEdge(edge, k, code, () => String(k))),
    ground: Array.from(listed(ground ?? []), toGround),
  };
  return { size: b.length, b, network };
}

function toNodes(given, nodeRule) {
  return Array.from(listed(given), (node, k) => checkedValue(node, nodeRule, `nodes[${k}]`, 'invalid-costs'));
}

function toNewEdges(given) {
  const nameByEnds = ({ from, to }) => `${from ?? 'ground'}-${to ?? 'ground'}`;
  return Array.from(listed(given), (edge, k) => toEdge(edge, k, 'invalid-costs', nameByEnds));
}

function toEdgeUpdates(given, change) {
  const code = 'invalid-costs';
  const edges = toEdgeIds(given);

  const values = optional(numberPerItem(edges.length, 'edge'));
  const { weight, shift, offset } = checked(change, { weight: values, shift: values, offset: values }, 'change', code);
  if ((weight ?? shift ?? offset) == null) throw invalid(code, 'change', 'a weight, a shift or an offset', 'none');

  return edges.map((edge, k) => ({
    edge,
    weight: numberAt(weight, k),
    shift: numberAt(shift, k),
    offset: numberAt(offset, k),
  }));
}

function toLimitUpdates(given, limits) {
  const code = 'invalid-costs';
  const outputs = toEdgeIds(given, 'outputs');
  checked(limits, LIMITS, 'limits', code);
  const { min, max } = toLimits(limits, 'limits', code);
  return outputs.map(output => ({ output, min, max }));
}

function toGroundedNodeEdits(labels, potential = 0) {
  const nodes = toNodes(labels, NAME);
  checkedValue(potential, numberPerItem(nodes.length, 'node'), 'potential', 'invalid-costs');
  const ground = nodes.map((node, k) => ({ node, potential: numberAt(potential, k) }));
  return [{ add_nodes: nodes }, { ground }];
}

/**
 * Converts the arguments of each method that updates a system to a list of edits. An edit is a result of `toEdits`, or
 * has one list, which is named as in the HTTP API. That of `inputs` has pairs, and can be followed by a `timestamp`. A
 * what-if case applies the methods in this order.
 */
const EDITS = {
  removeEdge: edges => [{ remove_edges: toEdgeIds(edges) }],
  removeNode: nodes => [{ remove_nodes: toNodes(nodes, ID) }],
  addNode: (labels, b = 0) => [{ add_nodes: toNodes(labels, NAME) }, toEdits('add', labels, b)],
  addGroundedNode: toGroundedNodeEdits,
  addEdge: edges => [{ add_edges: toNewEdges(edges) }],
  setEdge: (edges, change) => [{ edge_updates: toEdgeUpdates(edges, change) }],
  setLimits: (outputs, limits) => [{ limits: toLimitUpdates(outputs, limits) }],
  add: (...call) => [toEdits('add', ...call)],
  set: (...call) => [toEdits('set', ...call)],
  removeInputs: names => [{ remove_inputs: toInputNames(names) }],
  addInputs: inputs => [{ add_inputs: toInputs(inputs, 'invalid-costs') }],
  setInputs: (values, options) => [toInputValues(values, options)],
};

/** Returns the edits of a call. `removeEdge('a', 'b')` must not remove the edge `a`. */
export function toUpdate(method, call) {
  if (['removeEdge', 'removeNode', 'addEdge', 'removeInputs', 'addInputs'].includes(method) && call.length > 1) {
    throw invalid('invalid-costs', method, 'one item or an array', `${call.length} arguments`);
  }
  return EDITS[method](...call);
}

const CALLS = optional(listOf(ARRAY));
const CASE = {
  name: optional(NAME),
  ...Object.fromEntries(Object.keys(EDITS).map(method => [method, CALLS])),
};

/** Returns `{ name, edits }`. */
function toCase(given, k) {
  const { name } = checked(given, CASE, `cases[${k}]`, 'invalid-request');

  const edits = [];
  for (const method of Object.keys(EDITS)) {
    for (const call of given[method] ?? []) edits.push(...toUpdate(method, call));
  }
  if (edits.some(edit => edit.timestamp !== undefined))
    throw invalid('invalid-request', `cases[${k}].setInputs`, 'only values', 'a time');
  return { name: name ?? undefined, edits };
}

/** Returns the report in the form of the HTTP API. */
function toReport(report) {
  if (report === 'limits') return report;

  const code = 'invalid-request';
  if (typeof report !== 'object' || Object.keys(report).length !== 1) {
    const expected = '"limits", or an object with one of outputs, entries and largestMoves';
    throw invalid(code, 'report', expected, describe(report));
  }

  const { outputs, entries, largestMoves } = checked(report, REPORT, 'report', code);
  if (outputs) return { outputs: outputs === 'all' ? outputs : [...outputs] };
  if (entries) return { entries: [...entries] };
  if (largestMoves == null) throw invalid(code, 'report', 'a field with a value', 'none');
  return { largest_moves: largestMoves };
}

const checkedOptions = (given, fields) =>
  checked(given ?? {}, { ...fields, signal: optional(SIGNAL) }, 'options', 'invalid-request');

export function toWhatIf(cases, given) {
  const { report, signal } = checkedOptions(given, { report: ANY });
  if (cases !== 'each_edge' && !Array.isArray(cases))
    throw invalid('invalid-request', 'cases', '"each_edge" or an array', describe(cases));
  return {
    cases: cases === 'each_edge' ? cases : Array.from(cases, toCase),
    report: toReport(report ?? 'limits'),
    signal,
  };
}

export function toOutputQuery(given) {
  const { names, signal } = checkedOptions(given, { names: optional(NAMES) });
  return { names: names ? [...names] : undefined, signal };
}

export function toInputQuery(given) {
  const { names, state, signal } = checkedOptions(given, { names: optional(NAMES), state: optional(DOUBTFUL) });
  return { names: names ? [...names] : undefined, state: state ?? undefined, signal };
}

export function toWatch(given) {
  const { names, deadBand, signal } = checkedOptions(given, { names: optional(NAMES), deadBand: optional(DEAD_BAND) });
  if (names && deadBand != null) throw invalid('invalid-request', 'options', 'either names or deadBand', 'both');
  return { names: names ? [...names] : undefined, deadBand: deadBand ?? undefined, signal };
}

export function toAlarmQuery(given) {
  const fields = { after: optional(ALARM_ID), onMissed: optional(FUNCTION) };
  const { after, onMissed, signal } = checkedOptions(given, fields);
  return { after: after ?? 0, onMissed: onMissed ?? undefined, signal };
}

export function toSensitivityQuery(output, given) {
  const { largest, signal } = checkedOptions(given, { largest: optional(COUNT) });
  checkedValue(output, ID, 'output', 'invalid-request');
  return { output, largest: largest ?? 10, signal };
}

export const hasEdgesError = () =>
  new InvalidOption('invalid-request', 'this system is defined by edges', { hint: 'call `readNetwork`' });

export const networkReplacementError = () =>
  new InvalidSystem('invalid-system', 'a system with labels, edges, inputs or outputs cannot be replaced as a whole', {
    hint: 'open a new system',
  });

/** Returns a copy of `object` without the fields that are null or undefined. */
const compact = object => Object.fromEntries(Object.entries(object).filter(([, value]) => value != null));

/** @returns {api.OutputValue} */
export const decodeValue = ({ name, value, error_bound, error_bound_kind, state, min, max, loading, base }) => ({
  name,
  value,
  errorBound: error_bound ?? Infinity,
  errorBoundKind: error_bound_kind,
  state,
  ...compact({ min, max, loading, base }),
});

/** @returns {api.Outputs} */
export const decodeOutputs = ({ system_version, doubtful_inputs = 0, outputs }) => ({
  version: system_version,
  doubtfulInputs: doubtful_inputs,
  outputs: outputs.map(decodeValue),
});

/** @returns {api.Alarm} */
export function decodeAlarm(alarm) {
  const { id, kind, system_version: version, time, source, output, state, value, min, max, detail } = alarm;
  const bound = { errorBound: alarm.error_bound, errorBoundKind: alarm.error_bound_kind };
  const previous = { previousMin: alarm.previous_min, previousMax: alarm.previous_max };
  const doubt = { doubtfulInputs: alarm.doubtful_inputs };
  const origin = { earliestVersion: alarm.earliest_version, source };
  const details = compact({ ...origin, output, state, value, ...bound, min, max, ...doubt, ...previous, detail });
  return { id, kind, version, time: new Date(time), ...details };
}

/**
 * Throws the solver's `error`, unless it is about unbalanced islands of a network. The rest of such a network is solved
 * separately, so each of its `outputs` has an error bound, or is undetermined.
 */
export function checkUsableDespite(error, outputs) {
  const hasUnbounded = outputs.some(({ value, error_bound_kind }) => value != null && error_bound_kind === 'none');
  if (error.code !== 'singular' || hasUnbounded) throw error;
}

/**
 * `started` is the first line of the response. `error` is set if the case could not be evaluated.
 * @returns {api.CaseResult}
 */
export function decodeCase(line, started, report, error) {
  const { index, name, values = [], violations = 0, violation_counts, islands = [], island_count = 0 } = line;
  const isCounted = report === 'limits' && !error;
  return {
    index,
    version: started.system_version,
    baseViolations: started.base_violations,
    baseUndetermined: started.base_undetermined,
    doubtfulInputs: started.doubtful_inputs ?? 0,
    values: values.map(decodeValue),
    islands,
    islandCount: island_count,
    violations: isCounted ? violations : null,
    violationCounts: isCounted ? { new: 0, worse: 0, remaining: 0, relieved: 0, ...violation_counts } : null,
    ...compact({ name, error }),
  };
}

/** @returns {api.Sensitivities} */
export function decodeSensitivities(response) {
  const {
    system_version: version,
    doubtful_inputs = 0,
    output,
    b = [],
    edges = [],
    entries = [],
    inputs = [],
  } = response;
  return { version, doubtfulInputs: doubtful_inputs, output: decodeValue(output), b, edges, entries, inputs };
}

function decodeEdge({ from, to, shift, offset, ...rest }) {
  return { ...compact(rest), from, to, shift: shift ?? 0, offset: offset ?? 0 };
}

/** Takes a network whose edges are objects. */
export function decodeNetwork({ labels, edges, b, ground = [], inputs = [], outputs = [] }) {
  return compact({
    labels,
    edges: edges?.map(decodeEdge),
    b: edges && Float64Array.from(b),
    ground: edges && ground,
    inputs: inputs.map(decodeInput),
    outputs: outputs.map(({ offset, ...rest }) => ({ ...compact(rest), offset: offset ?? 0 })),
  });
}

async function collect(generator) {
  const items = [];
  for await (const item of generator) items.push(item);
  return items;
}

/** Makes an async generator also a promise of its remaining items. */
export function awaitable(generator) {
  let promise;
  for (const method of ['then', 'catch', 'finally']) {
    generator[method] = (...handlers) => {
      promise ??= collect(generator);
      return promise[method](...handlers);
    };
  }
  return generator;
}

/** Updates `alerts`, which maps the name of each output that is not within its limits to its state. */
export function recordAlerts(alerts, outputs) {
  for (const { name, state } of outputs) {
    if (state === 'within') alerts.delete(name);
    else alerts.set(name, state);
  }
}

/** The labels of a system's positions, or of the followed ones. */
export class Labels {
  #byPosition = new Map();
  #positions = new Map();
  /** @type {number | undefined} */
  #size;
  /**
   * All labels, which states share until the next change.
   * @type {readonly string[] | undefined}
   */
  #all;

  /** Applies `[position, label]` pairs. An empty label marks a vacant position. */
  update(size, changes) {
    this.#size = size;
    this.#all = undefined;
    for (const [position, label] of changes) {
      const old = this.#byPosition.get(position);
      // An earlier pair may have moved the old label.
      if (this.#positions.get(old) === position) this.#positions.delete(old);
      this.#byPosition.set(position, label);
      if (label) this.#positions.set(label, position);
    }
    return this;
  }

  /** Returns the position of each of `ids`, which is `undefined` for a label that does not exist. */
  locate(ids) {
    return Array.from(ids, id => (typeof id === 'string' ? this.#positions.get(id) : id));
  }

  /** Returns `{ labels }` for `positions` or for all of them, or nothing if there are no labels. */
  field(positions) {
    if (this.#size === undefined) return undefined;

    const labelAt = position => this.#byPosition.get(position) ?? '';
    if (positions) return { labels: positions.map(labelAt) };

    this.#all ??= Object.freeze(Array.from({ length: this.#size }, (_, position) => labelAt(position)));
    return { labels: this.#all };
  }
}
