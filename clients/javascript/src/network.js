// Networks and their queries: checks the caller's input, and converts results from the JSON that both backends return.

import { InvalidOption, InvalidSystem } from './errors.js';
import { describe, floats, invalid, isId, isIndex, isList, isName, listed, toEdits } from './input.js';

/** @import * as api from './index.js' */

/** @typedef {[isValid: (value: any) => boolean, expected: string]} Rule */

/** @type {Rule} */
const ID = [isId, 'an index or a name'];
/** @type {Rule} */
const NAME = [isName, 'a string of 1 to 256 bytes'];
/** @type {Rule} */
const NUMBER = [Number.isFinite, 'a finite number'];
/** @type {(rule: Rule) => Rule} */
const optional = ([isValid, expected]) => [value => value == null || isValid(value), expected];
/** @type {(rule: Rule) => Rule} */
const listOf = ([isValid, expected]) => [
  list => (Array.isArray(list) || ArrayBuffer.isView(list)) && Array.from(/** @type {any} */ (list)).every(isValid),
  `an array in which each element is ${expected}`,
];
const LABELS = optional(listOf([label => label === '' || isName(label), 'a string of at most 256 bytes']));
/** @type {Rule} */
const COUNT = [count => isIndex(count) && count > 0, 'a positive integer'];
/** @type {Rule} */
const ARRAY = [Array.isArray, 'an array'];
/** @type {Rule} */
const ANY = [() => true, 'anything'];
/** @type {Rule} */
const NAMES = [list => listOf(NAME)[0](list) && list.length > 0, 'a non-empty array of strings'];
const SIGNAL = optional([signal => Boolean(signal.throwIfAborted), 'an AbortSignal']);
const LIMITS = { min: optional(NUMBER), max: optional(NUMBER), limit: optional(NUMBER) };
/** @type {Rule} */
const END = [end => end === null || isId(end), 'an index, a label, or null for the ground'];
const EDGE = {
  name: optional(NAME),
  from: END,
  to: END,
  weight: NUMBER,
  shift: optional(NUMBER),
  offset: optional(NUMBER),
  ...LIMITS,
};
const OUTPUT = { name: NAME, indices: listOf(ID), values: listOf(NUMBER), offset: optional(NUMBER), ...LIMITS };

/**
 * Returns `object` if it has only `fields`, and each of them is valid.
 * @param {any} object
 * @param {Record<string, Rule>} fields
 * @param {string} path
 * @param {string} code
 */
function checked(object, fields, path, code) {
  if (typeof object !== 'object' || !object) throw invalid(code, path, 'an object', describe(object));
  const unknown = Object.keys(object).find(name => !Object.hasOwn(fields, name));
  if (unknown)
    throw invalid(code, path, `the fields ${Object.keys(fields).join(', ')}`, `the unknown field ${unknown}`);
  for (const [name, [isValid, expected]] of Object.entries(fields)) {
    if (!isValid(object[name])) throw invalid(code, `${path}.${name}`, expected, describe(object[name]));
  }
  return object;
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
  if (given?.labels === undefined && given?.outputs === undefined) return { options: given };
  const { labels, outputs, ...options } = given;
  checked({ labels, outputs }, { labels: LABELS, outputs: optional(ARRAY) }, 'options', 'invalid-system');
  return {
    network: { labels: labels ? [...labels] : undefined, outputs: Array.from(outputs ?? [], toOutput) },
    options,
  };
}

/** Returns `{ size, b, network }` for the argument of `network`. */
export function toEdgeSystem(definition) {
  const code = 'invalid-system';
  const fields = { edges: ARRAY, b: ANY, ground: ANY, labels: LABELS, outputs: optional(ARRAY) };
  const { edges, ground, labels, outputs } = checked(definition, fields, 'network', code);
  const b = floats(definition.b, 'b', code);
  const network = {
    ...takeNetwork({ labels, outputs: outputs ?? [] }).network,
    edges: Array.from(edges, (edge, k) => toEdge(edge, k, code, () => String(k))),
    ground: Array.from(listed(ground ?? []), toGround),
  };
  return { size: b.length, b, network };
}

const toNodes = (given, [isValid, expected]) =>
  Array.from(listed(given), (node, k) => {
    if (!isValid(node)) throw invalid('invalid-costs', `nodes[${k}]`, expected, describe(node));
    return node;
  });

const toEdgeIds = given =>
  Array.from(listed(given), (edge, k) => {
    if (isId(edge)) return edge;
    const { from, to } = checked(edge, { from: NAME, to: NAME }, `edges[${k}]`, 'invalid-costs');
    return [from, to];
  });

function toEdgeUpdates(given, change) {
  const code = 'invalid-costs';
  const edges = toEdgeIds(given);
  const isValid = value => Number.isFinite(value) || (listOf(NUMBER)[0](value) && value.length === edges.length);
  const values = optional([isValid, 'a finite number, or one for each edge']);
  const { weight, shift, offset } = checked(change, { weight: values, shift: values, offset: values }, 'change', code);
  if ((weight ?? shift ?? offset) == null) throw invalid(code, 'change', 'a weight, a shift or an offset', 'none');
  const at = (value, k) => (isList(value) ? value[k] : (value ?? undefined));
  return edges.map((edge, k) => ({ edge, weight: at(weight, k), shift: at(shift, k), offset: at(offset, k) }));
}

const nameByEnds = ({ from, to }) => `${from ?? 'ground'}-${to ?? 'ground'}`;

/**
 * Converts the arguments of each method that updates a system to a list of edits. An edit is a result of `toEdits`, or
 * has one list, which is named as in the HTTP API. A what-if case applies the methods in this order.
 */
const EDITS = {
  removeEdge: edges => [{ remove_edges: toEdgeIds(edges) }],
  removeNode: nodes => [{ remove_nodes: toNodes(nodes, ID) }],
  addNode: (labels, b = 0) => [{ add_nodes: toNodes(labels, NAME) }, toEdits('add', labels, b)],
  addEdge: edges => [
    { add_edges: Array.from(listed(edges), (edge, k) => toEdge(edge, k, 'invalid-costs', nameByEnds)) },
  ],
  setEdge: (edges, change) => [{ edge_updates: toEdgeUpdates(edges, change) }],
  add: (...call) => [toEdits('add', ...call)],
  set: (...call) => [toEdits('set', ...call)],
};

/** Returns the edits of a call. `removeEdge('a', 'b')` must not remove the edge `a`. */
export function toUpdate(method, call) {
  if (['removeEdge', 'removeNode', 'addEdge'].includes(method) && call.length > 1) {
    throw invalid('invalid-costs', method, 'one item or an array', `${call.length} arguments`);
  }
  return EDITS[method](...call);
}

const CASE = {
  name: optional(NAME),
  ...Object.fromEntries(Object.keys(EDITS).map(method => [method, optional(listOf(ARRAY))])),
};

/** Returns `{ name, edits }`. */
function toCase(given, k) {
  const { name } = checked(given, CASE, `cases[${k}]`, 'invalid-request');
  const edits = Object.keys(EDITS).flatMap(method => (given[method] ?? []).flatMap(call => toUpdate(method, call)));
  return { name: name ?? undefined, edits };
}

/** Returns the report in the form of the HTTP API. */
function toReport(report) {
  if (report === 'limits') return report;

  const code = 'invalid-request';
  const [isIds] = listOf(ID);
  if (typeof report !== 'object' || Object.keys(report).length !== 1) {
    throw invalid(
      code,
      'report',
      '"limits", or an object with one of outputs, entries and largestMoves',
      describe(report),
    );
  }
  const { outputs, entries, largestMoves } = checked(
    report,
    {
      outputs: optional([
        selection => selection === 'all' || isIds(selection),
        '"all", or an array of indices and names',
      ]),
      entries: optional(listOf(ID)),
      largestMoves: optional(COUNT),
    },
    'report',
    code,
  );

  if (outputs) return { outputs: outputs === 'all' ? outputs : [...outputs] };
  if (entries) return { entries: [...entries] };
  if (largestMoves == null) throw invalid(code, 'report', 'a field with a value', 'none');
  return { largest_moves: largestMoves };
}

const checkedOptions = (given, fields) =>
  checked(given ?? {}, { ...fields, signal: SIGNAL }, 'options', 'invalid-request');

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

export function toWatch(given) {
  const band = optional([value => Number.isFinite(value) && value >= 0, 'a non-negative number']);
  const { names, deadBand, signal } = checkedOptions(given, { names: optional(NAMES), deadBand: band });
  if (names && deadBand != null) throw invalid('invalid-request', 'options', 'either names or deadBand', 'both');
  return { names: names ? [...names] : undefined, deadBand: deadBand ?? undefined, signal };
}

export function toSensitivityQuery(output, given) {
  const { largest, signal } = checkedOptions(given, { largest: optional(COUNT) });
  if (!isId(output)) throw invalid('invalid-request', 'output', ID[1], describe(output));
  return { output, largest: largest ?? 10, signal };
}

export const hasEdgesError = () =>
  new InvalidOption('invalid-request', 'this system is defined by edges', { hint: 'call `readNetwork`' });

export const networkReplacementError = () =>
  new InvalidSystem('invalid-system', 'a system with labels, edges or outputs cannot be replaced as a whole', {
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
export const decodeOutputs = ({ system_version, outputs }) => ({
  version: system_version,
  outputs: outputs.map(decodeValue),
});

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
    values: values.map(decodeValue),
    islands,
    islandCount: island_count,
    violations: isCounted ? violations : null,
    violationCounts: isCounted ? { new: 0, worse: 0, remaining: 0, relieved: 0, ...violation_counts } : null,
    ...compact({ name, error }),
  };
}

/** @returns {api.Sensitivities} */
export const decodeSensitivities = ({ system_version, output, b = [], edges = [], entries = [] }) => ({
  version: system_version,
  output: decodeValue(output),
  b,
  edges,
  entries,
});

/** Takes a network whose edges are objects. */
export const decodeNetwork = ({ labels, edges, b, ground = [], outputs = [] }) =>
  compact({
    labels,
    edges: edges?.map(({ from, to, shift, offset, ...rest }) => ({
      ...compact(rest),
      from,
      to,
      shift: shift ?? 0,
      offset: offset ?? 0,
    })),
    b: edges && Float64Array.from(b),
    ground: edges && ground,
    outputs: outputs.map(({ offset, ...rest }) => ({ ...compact(rest), offset: offset ?? 0 })),
  });

/** Makes an async generator also a promise of its remaining items. */
export function awaitable(generator) {
  let promise;
  const collect = async () => {
    const items = [];
    for await (const item of generator) items.push(item);
    return items;
  };
  for (const method of ['then', 'catch', 'finally'])
    generator[method] = (...handlers) => (promise ??= collect())[method](...handlers);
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
    const at = position => this.#byPosition.get(position) ?? '';
    return {
      labels: positions?.map(at) ?? (this.#all ??= Object.freeze(Array.from({ length: this.#size }, (_, i) => at(i)))),
    };
  }
}
