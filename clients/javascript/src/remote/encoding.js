// Converts between the forms of this package and the JSON of the HTTP API.

import { LAYOUTS, toSnakeCase } from '../input.js';

/** @import * as api from '../index.js' */

/** Unlike `crypto.randomUUID`, this also works on a page without HTTPS. */
export function randomId() {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, '0')).join('');
}

const EDGE_FIELDS = ['name', 'from', 'to', 'weight', 'shift', 'offset', 'min', 'max'];

function encodeEdges(edges) {
  const fields = EDGE_FIELDS.filter(field => field !== 'shift' || edges.some(edge => edge.shift));
  return Object.fromEntries(fields.map(field => [field, edges.map(edge => edge[field] ?? null)]));
}

function encodeMatrix({ size, layout, first, second, values }) {
  const [firstName, secondName] = LAYOUTS[layout].map(toSnakeCase);
  const data = { [firstName]: [...first], [secondName]: [...second], values: [...values] };
  return { rows: size, cols: size, format: layout, data };
}

export function encodeSystem(system, x0) {
  const { labels, edges, ground, outputs } = system.network ?? {};
  return {
    matrix: edges ? undefined : encodeMatrix(system),
    edges: edges && encodeEdges(edges),
    ground,
    vector: [...system.b],
    labels,
    outputs,
    initial_guess: x0 && [...x0],
  };
}

/** Returns the network of a system, with an object for each edge, and with `min` and `max` in place of `limit`. */
export function readNetworkFields({ labels, edges, vector, ground, outputs }) {
  /** @type {(item: any) => object} */
  const expand = ({ limit, ...rest }) => (limit == null ? rest : { ...rest, min: -limit, max: limit });
  const columns = Object.entries(edges ?? {});
  const edgeAt = (_, k) => expand(Object.fromEntries(columns.map(([field, column]) => [field, column[k]])));
  return { labels, edges: edges?.weight.map(edgeAt), b: vector, ground, outputs: outputs?.map(expand) };
}

/** Merges edits into one update. */
export function encodeEdits(edits) {
  const append = (earlier, later) => {
    if (Array.isArray(later)) {
      for (const item of later) earlier.push(item);
    } else {
      for (const [field, value] of Object.entries(later))
        earlier[field] = earlier[field] ? append(earlier[field], value) : value;
    }
    return earlier;
  };
  const { add_edges, ...update } = edits.map(encodeEdit).reduce(append, {});
  return { ...update, add_edges: add_edges && encodeEdges(add_edges) };
}

function encodeEdit(edit) {
  const { change, rows, cols, values } = edit;
  if (!change) return edit;
  const prefix = change === 'add' ? 'delta' : 'set';
  return cols
    ? { [`${prefix}_matrix`]: { rows: [...rows], cols: [...cols], values: [...values] } }
    : { [`${prefix}_costs`]: { indices: [...rows], values: [...values] } };
}

export function decodeSystem({ matrix: { rows, data }, vector }) {
  const rowPointers = Uint32Array.from(data.row_pointers);
  const colIndices = Uint32Array.from(data.col_indices);
  const values = Float64Array.from(data.values);
  const b = Float64Array.from(vector);
  return { A: { size: rows, values, rowPointers, colIndices }, b };
}

/** Returns the fields that a `Solution` and a `State` have in common. */
export const decodeAccuracy = ({ error_bound: bound, residual_norm }) => ({
  errorBound: bound?.absolute ?? Infinity,
  errorBoundKind: bound?.kind ?? 'none',
  residualNorm: residual_norm ?? Infinity,
});

/** @returns {api.Solution} */
export const decodeSolution = solution => ({
  x: Float64Array.from(solution.x),
  ...(solution.labels && { labels: solution.labels }),
  version: solution.settled_version ?? solution.system_version,
  ...decodeAccuracy(solution),
  roundingLimited: solution.rounding_limited ?? false,
  undetermined: solution.undetermined ?? [],
  ...(solution.accuracy_warning && { accuracyWarning: solution.accuracy_warning }),
});
