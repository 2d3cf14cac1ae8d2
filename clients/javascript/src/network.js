// Networks and their queries: checks the caller's input, and converts results from the JSON that both backends return.

import { InvalidOption, InvalidSystem } from './errors.js';
import { describe, floats, invalid, isId, isIndex, isName, toEdits } from './input.js';

const ID = [isId, 'an index or a name'], NAME = [isName, 'a string'], NUMBER = [Number.isFinite, 'a finite number'];
const optional = ([isValid, expected]) => [value => value == null || isValid(value), expected];
const listOf = ([isValid, expected]) => [
  list => (Array.isArray(list) || ArrayBuffer.isView(list)) && Array.from(list).every(isValid),
  `an array in which each element is ${expected}`,
];
const COUNT = [count => isIndex(count) && count > 0, 'a positive integer'];
const ARRAY = [Array.isArray, 'an array'], ANY = [() => true];
const NAMES = [list => listOf(NAME)[0](list) && list.length > 0, 'a non-empty array of strings'];
const SIGNAL = optional([signal => Boolean(signal.throwIfAborted), 'an AbortSignal']);
const LIMITS = { min: optional(NUMBER), max: optional(NUMBER), limit: optional(NUMBER) };
const END = [end => end === null || isId(end), 'an index, a label, or null for the ground'];
const EDGE = { name: optional(NAME), from: END, to: END, weight: NUMBER, offset: optional(NUMBER), ...LIMITS };
const OUTPUT = { name: NAME, indices: listOf(ID), values: listOf(NUMBER), offset: optional(NUMBER), ...LIMITS };

/** Returns `object` if it has only `fields`, and each of them is valid. */
function checked(object, fields, path, code) {
  if (typeof object !== 'object' || !object) throw invalid(code, path, 'an object', describe(object));
  const unknown = Object.keys(object).find(name => !Object.hasOwn(fields, name));
  if (unknown) throw invalid(code, path, `the fields ${Object.keys(fields).join(', ')}`, `the unknown field ${unknown}`);
  for (const [name, [isValid, expected]] of Object.entries(fields)) {
    if (!isValid(object[name])) throw invalid(code, `${path}.${name}`, expected, describe(object[name]));
  }
  return object;
}

/** Returns `{ min, max }`, either of which may be undefined. */
function toLimits({ min, max, limit }, path) {
  if (limit == null) return { min: min ?? undefined, max: max ?? undefined };
  if (min != null || max != null) throw invalid('invalid-system', path, 'either `limit`, or `min` and `max`', 'both');
  return { min: -limit, max: limit };
}

function toEdge(edge, k) {
  const path = `edges[${k}]`, { name, from, to, weight, offset } = checked(edge, EDGE, path, 'invalid-system');
  return { name: name ?? String(k), from, to, weight, offset: offset ?? 0, ...toLimits(edge, path) };
}

function toOutput(output, k) {
  const code = 'invalid-system', path = `outputs[${k}]`, { name, indices, values, offset } = checked(output, OUTPUT, path, code);
  if (values.length !== indices.length) throw invalid(code, `${path}.values`, `length ${indices.length}`, `length ${values.length}`);
  return { name, indices: [...indices], values: [...values], offset: offset ?? 0, ...toLimits(output, path) };
}

/** Returns the `network` that the options of `live` describe, if any, and the remaining `options`. */
export function takeNetwork(given) {
  if (given?.labels === undefined && given?.outputs === undefined) return { options: given };
  const { labels, outputs, ...options } = given;
  checked({ labels, outputs }, { labels: optional(listOf(NAME)), outputs: optional(ARRAY) }, 'options', 'invalid-system');
  return { network: { labels: labels ? [...labels] : undefined, outputs: Array.from(outputs ?? [], toOutput) }, options };
}

/** Returns `{ size, b, network }` for the argument of `network`. `b` is the injection. */
export function toEdgeSystem(definition) {
  const code = 'invalid-system', fields = { edges: ARRAY, injection: ANY, labels: optional(listOf(NAME)), outputs: optional(ARRAY) };
  const { edges, injection, labels, outputs } = checked(definition, fields, 'network', code);
  const b = floats(injection, 'injection', code), { network } = takeNetwork({ labels, outputs: outputs ?? [] });
  return { size: b.length, b, network: { ...network, edges: Array.from(edges, toEdge) } };
}

export function toEdgeEdit(edge, change) {
  const code = 'invalid-costs';
  if (!isId(edge)) throw invalid(code, 'edge', ID[1], describe(edge));
  const { weight, offset } = checked(change, { weight: optional(NUMBER), offset: optional(NUMBER) }, 'change', code);
  if (weight == null && offset == null) throw invalid(code, 'change', 'a weight or an offset', 'neither');
  return { edge, weight: weight ?? undefined, offset: offset ?? undefined };
}

/** Returns `{ name, edits }`, where each edit is a result of `toEdits` or `toEdgeEdit`. */
function toCase(given, k) {
  const calls = optional(listOf(ARRAY)), fields = { name: optional(NAME), setEdge: calls, set: calls, add: calls };
  const { name, setEdge, set, add } = checked(given, fields, `cases[${k}]`, 'invalid-request');
  const edits = [
    ...(setEdge ?? []).map(call => toEdgeEdit(...call)),
    ...(add ?? []).map(call => toEdits('add', ...call)),
    ...(set ?? []).map(call => toEdits('set', ...call)),
  ];
  return { name: name ?? undefined, edits };
}

/** Returns the report in the form of the HTTP API. */
function toReport(report) {
  if (report === 'limits') return report;
  const code = 'invalid-request', [isIds] = listOf(ID);
  if (typeof report !== 'object' || Object.keys(report).length !== 1) {
    throw invalid(code, 'report', '"limits", or an object with one of outputs, entries and largestMoves', describe(report));
  }
  const { outputs, entries, largestMoves } = checked(report, {
    outputs: optional([it => it === 'all' || isIds(it), '"all", or an array of indices and names']),
    entries: optional(listOf(ID)),
    largestMoves: optional(COUNT),
  }, 'report', code);
  if (outputs) return { outputs: outputs === 'all' ? outputs : [...outputs] };
  if (entries) return { entries: [...entries] };
  if (largestMoves == null) throw invalid(code, 'report', 'a field with a value', 'none');
  return { largest_moves: largestMoves };
}

const checkedOptions = (given, fields) => checked(given ?? {}, { ...fields, signal: SIGNAL }, 'options', 'invalid-request');

export function toWhatIf(cases, given) {
  const { report, signal } = checkedOptions(given, { report: ANY });
  if (cases !== 'each_edge' && !Array.isArray(cases)) throw invalid('invalid-request', 'cases', '"each_edge" or an array', describe(cases));
  return { cases: cases === 'each_edge' ? cases : Array.from(cases, toCase), report: toReport(report ?? 'limits'), signal };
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

export const hasEdgesError = () => new InvalidOption('invalid-request', 'this system is defined by edges', { hint: 'call `readNetwork`' });

export const networkReplacementError = () => new InvalidSystem(
  'invalid-system', 'a system with labels, edges or outputs cannot be replaced as a whole', { hint: 'open a new system' });

/** Returns a copy of `object` without the fields that are null or undefined. */
const compact = object => Object.fromEntries(Object.entries(object).filter(([, value]) => value != null));

export const decodeValue = ({ name, value, error_bound, error_bound_kind, state, min, max, loading, base }) => ({
  name, value, errorBound: error_bound ?? Infinity, errorBoundKind: error_bound_kind, state, ...compact({ min, max, loading, base }),
});

export const decodeOutputs = ({ system_version, outputs }) => ({ version: system_version, outputs: outputs.map(decodeValue) });

/** `started` is the first line of the response. `error` is set if the case could not be evaluated. */
export function decodeCase({ index, name, values = [], violations = 0, islands = [], island_count = 0 }, started, report, error) {
  return {
    index, version: started.system_version, baseViolations: started.base_violations, baseUndetermined: started.base_undetermined,
    values: values.map(decodeValue), violations: report === 'limits' && !error ? violations : null, islands, islandCount: island_count,
    ...compact({ name, error }),
  };
}

export const decodeSensitivities = ({ system_version, output, rhs = [], edges = [], entries = [] }) => ({
  version: system_version, output: decodeValue(output), rhs, edges, entries,
});

/** Takes a network whose edges are objects. */
export const decodeNetwork = ({ labels, edges, injection, outputs = [] }) => compact({
  labels,
  edges: edges?.map(({ from, to, offset, ...rest }) => ({ ...compact(rest), from, to, offset: offset ?? 0 })),
  injection: edges && Float64Array.from(injection),
  outputs: outputs.map(({ offset, ...rest }) => ({ ...compact(rest), offset: offset ?? 0 })),
});
