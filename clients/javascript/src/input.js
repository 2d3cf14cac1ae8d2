// Checks the caller's systems, edits and options, and copies them into one form for both backends.
// What a conversion to typed arrays or JSON would hide is checked here, and the rest by the solver.

import { errorFor } from './errors.js';
import { closestName } from './spelling.js';

/** The index arrays of each sparse layout, in the order in which the solver takes them. */
export const LAYOUTS = {
  coo: ['rowIndices', 'colIndices'],
  csr: ['rowPointers', 'colIndices'],
  csc: ['colPointers', 'rowIndices'],
};

/** The options of `solve`, by their names in the HTTP API. */
const SOLVE_OPTIONS = [
  'method',
  'preconditioner',
  'tolerance',
  'max_iterations',
  'consecutive_iterations',
  'restart',
  'damping',
  'max_memory_bytes',
];

const NAME_TYPE = { expected: 'a name', isValid: value => typeof value === 'string' && /^[ -~]*$/.test(value) };
const NUMBER_TYPE = { expected: 'a finite number', isValid: Number.isFinite };

/** The check and the description of each option that is not a number. */
const OPTION_TYPES = {
  method: NAME_TYPE,
  preconditioner: NAME_TYPE,
  name: NAME_TYPE,
  aggregation: NAME_TYPE,
  alarmVersions: NAME_TYPE,
  certified: { expected: 'true or false', isValid: value => typeof value === 'boolean' },
};

export const toSnakeCase = name => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`);
const toCamelCase = name => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

export const isList = value => typeof value === 'object' && isIndex(value?.length);
export const isIndex = value => Number.isInteger(value) && value >= 0 && value < 2 ** 32;
const MAX_NAME_BYTES = 256;
/** A server rejects a whole batch of updates for one malformed name. A lone surrogate has no UTF-8 encoding. */
export const isName = value =>
  typeof value === 'string' &&
  value !== '' &&
  !/\p{Surrogate}/u.test(value) &&
  (3 * value.length <= MAX_NAME_BYTES || new TextEncoder().encode(value).length <= MAX_NAME_BYTES);
export const isId = value => isIndex(value) || isName(value);
/** Returns the built-in type of a value, such as `Object`, `Map` or `Promise`. */
export const typeName = value => Object.prototype.toString.call(value).slice('[object '.length, -1);
export const listed = value => (isList(value) ? value : [value]);
const MAX_EDITS = 2 ** 20;
/** The server's limit. Beyond it, the client follows all entries, so the server cannot check labels. */
export const MAX_FOLLOWED_ENTRIES = 10_000;

export function describe(value) {
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'bigint') return `the BigInt ${value}n`;
  if (isList(value)) return `an array of length ${value.length}`;
  if (typeName(value) === 'Object') return `an object with ${Object.keys(value).slice(0, 6).join(', ') || 'no fields'}`;
  if (typeof value === 'object' && value) return `an instance of ${typeName(value)}`;
  return typeof value === 'function' ? 'a function' : String(value);
}

/**
 * @param {string} code
 * @param {string} name
 * @param {string} expected
 * @param {string | number} found
 */
export function invalid(code, name, expected, found) {
  return errorFor(code, `${name}: expected ${expected}, found ${found}`);
}

function copy(Type, isValid, expected, list, name, code) {
  if (!isList(list)) throw invalid(code, name, 'an array', describe(list));
  const copied = new Type(list.length);
  for (let i = 0; i < copied.length; i++) {
    if (!isValid(list[i])) throw invalid(code, `${name}[${i}]`, expected, describe(list[i]));
    copied[i] = list[i];
  }
  return copied;
}

/** Copies a list into a plain array. For a typed array, this is several times faster than spreading it. */
export function toArray(list) {
  const array = new Array(list.length);
  for (let i = 0; i < array.length; i++) array[i] = list[i];
  return array;
}

export const floats = (list, name, code) => copy(Float64Array, Number.isFinite, 'a finite number', list, name, code);
const indices = (list, name, code) => copy(Uint32Array, isIndex, 'a non-negative integer', list, name, code);
const hasLabels = list => Array.isArray(list) && list.some(id => typeof id === 'string');

function ids(list, name, code) {
  if (hasLabels(list)) return copy(Array, isId, 'an index or a label', list, name, code);
  return indices(list, name, code);
}

/** Returns the layout whose two index arrays are the only ones that `A` has, if there is one. */
function findLayout(A) {
  const given = ['rowIndices', 'colIndices', 'rowPointers', 'colPointers'].filter(name => A?.[name] !== undefined);
  if (given.length !== 2) return undefined;
  return Object.keys(LAYOUTS).find(layout => LAYOUTS[layout].every(name => given.includes(name)));
}

/** Returns `{ size, layout, first, second, values, b }`, where `first` and `second` are the arrays of `LAYOUTS[layout]`. */
export function toSystem(A, b) {
  const code = 'invalid-system';
  if (isList(A)) A = fromDense(A);

  const layout = findLayout(A);
  if (!layout) {
    const expected = 'an array of rows, or an object with `size`, `values` and the two index arrays of COO, CSR or CSC';
    throw invalid(code, 'A', expected, describe(A));
  }
  if (!isIndex(A.size)) throw invalid(code, 'A.size', 'the number of rows', describe(A.size));
  if (isList(b) && b.length !== A.size) throw invalid(code, 'b', `length ${A.size}`, `length ${b.length}`);

  const [first, second] = LAYOUTS[layout].map(name => indices(A[name], `A.${name}`, code));
  return { size: A.size, layout, first, second, values: floats(A.values, 'A.values', code), b: floats(b, 'b', code) };
}

function fromDense(rows) {
  /** @type {{ size: number, rowPointers: number[], colIndices: number[], values: number[] }} */
  const A = { size: rows.length, rowPointers: [0], colIndices: [], values: [] };
  for (let i = 0; i < A.size; i++) {
    const row = floats(rows[i], `A[${i}]`, 'invalid-system');
    if (row.length !== A.size)
      throw invalid('invalid-system', `A[${i}]`, `${A.size} entries, as A is square`, row.length);
    for (const [col, value] of row.entries()) {
      if (!value) continue;
      A.colIndices.push(col);
      A.values.push(value);
    }
    A.rowPointers.push(A.values.length);
  }
  return A;
}

/**
 * Returns `{ change, rows, cols, values }` for `change` of `add` or `set`. Edits of `b` have no `cols`. A list with
 * labels is a plain array.
 */
export function toEdits(change, index, value, ...excess) {
  const code = 'invalid-costs';
  if (excess.length) throw invalid(code, change, 'an index and a value, such as ({ row, col }, 1)', 'more arguments');
  const count = listed(index?.row ?? index).length;
  if (count > MAX_EDITS) throw invalid(code, 'index', `at most ${MAX_EDITS} entries; use \`replace\` for more`, count);

  const isEntry = typeof index === 'object' && index !== null && !isList(index);
  const rows = ids(listed(isEntry ? index.row : index), isEntry ? 'index.row' : 'index', code);
  const cols = isEntry ? ids(listed(index.col), 'index.col', code) : undefined;
  const values = floats(isList(value) ? value : Array(rows.length).fill(value), 'value', code);

  const expected = `length ${rows.length}`;
  if (cols && cols.length !== rows.length) throw invalid(code, 'index.col', expected, `length ${cols.length}`);
  if (values.length !== rows.length) throw invalid(code, 'value', expected, `length ${values.length}`);
  return { change, rows, cols, values };
}

/** Returns the entries of `x` to follow, or `undefined` for all. */
export function toFollowed(list) {
  if (hasLabels(list) && list.length > MAX_FOLLOWED_ENTRIES) {
    const expected = `at most ${MAX_FOLLOWED_ENTRIES} labels; omit them to follow all`;
    throw invalid('invalid-request', 'indices', expected, list.length);
  }
  return list === undefined ? undefined : ids(list, 'indices', 'unknown-index');
}

export function checkIndices(followed, size) {
  const unknown = followed?.find(id => isIndex(id) && id >= size);
  if (unknown !== undefined) throw invalid('unknown-index', 'indices', `less than ${size}`, unknown);
}

/**
 * Checks and splits the options. In the result, `options` has the names of the HTTP API, which may include `moreNames`.
 * @returns {{ options: Record<string, any>, x0: Float64Array | undefined, signal?: AbortSignal }}
 */
export function toOptions(given, moreNames = []) {
  const code = 'invalid-request';
  const known = [...SOLVE_OPTIONS, ...moreNames];
  if (typeof (given ?? {}) !== 'object') throw invalid(code, 'options', 'an object', describe(given));
  const { x0, signal, ...rest } = given ?? {};

  const options = {};
  for (const [name, value] of Object.entries(rest)) {
    if (!known.includes(toSnakeCase(name)))
      throw unknownOption(code, name, ['x0', 'signal', ...known.map(toCamelCase)]);
    if (value === undefined) continue;
    const { isValid, expected } = OPTION_TYPES[name] ?? NUMBER_TYPE;
    if (!isValid(value)) throw invalid(code, name, expected, describe(value));
    options[toSnakeCase(name)] = value;
  }

  if (signal !== undefined && !signal?.throwIfAborted)
    throw invalid(code, 'signal', 'an AbortSignal', describe(signal));
  return { options, x0: x0 === undefined ? undefined : floats(x0, 'x0', code), signal };
}

const TOKEN_TYPE = {
  expected: 'a string without spaces',
  isValid: value => typeof value === 'string' && /^[!-~]*$/.test(value.trim()),
};
const CONNECT_OPTIONS = {
  key: TOKEN_TYPE,
  link: TOKEN_TYPE,
  fetch: { expected: 'a function', isValid: value => typeof value === 'function' },
  retryTimeoutMs: { expected: 'a non-negative number', isValid: value => typeof value === 'number' && value >= 0 },
  idleTimeoutMs: { expected: 'a positive number', isValid: value => Number.isFinite(value) && value > 0 },
};

/** Checks the options of `connect`. Errors omit the values, which may be secret. */
export function checkConnectOptions(options) {
  const code = 'invalid-request';
  if (typeof options !== 'object' || !options)
    throw invalid(code, 'options', 'an object such as { key }', `a ${typeof options}`);
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(CONNECT_OPTIONS, name)) throw unknownOption(code, name, Object.keys(CONNECT_OPTIONS));
    const { isValid, expected } = CONNECT_OPTIONS[name];
    if (value != null && !isValid(value)) throw invalid(code, name, expected, `another ${typeof value}`);
  }
}

/** Rejects an option that would otherwise be ignored. */
export function checkOptionNames(options, known) {
  if (typeof options !== 'object' || !options)
    throw invalid('invalid-request', 'options', 'an object', describe(options));

  const unknown = Object.keys(options).find(name => !known.includes(name));
  if (unknown) throw unknownOption('invalid-request', unknown, known);
}

/** Returns the error for an option that is not `known`, with the closest name or else with all of them. */
function unknownOption(code, name, known) {
  const closest = closestName(name, known);
  const expected = closest ? `a known option (did you mean ${closest}?)` : `one of ${known.join(', ')}`;
  return invalid(code, 'options', expected, `the unknown option ${name}`);
}
