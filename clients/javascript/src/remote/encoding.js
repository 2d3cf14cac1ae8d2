// Converts between the forms of this package and the JSON of the HTTP API.

import { toHex } from '../bytes.js';
import { encodeEdges } from '../edits.js';
import { LAYOUTS, toArray, toSnakeCase } from '../input.js';

/** @import * as api from '../index.js' */

/** Unlike `crypto.randomUUID`, this also works on a page without HTTPS. */
export function randomId() {
  return toHex(crypto.getRandomValues(new Uint8Array(16)));
}

function encodeMatrix({ size, layout, first, second, values }) {
  const [firstName, secondName] = LAYOUTS[layout].map(toSnakeCase);
  const data = { [firstName]: toArray(first), [secondName]: toArray(second), values: toArray(values) };
  return { rows: size, cols: size, format: layout, data };
}

export function encodeSystem(system, x0) {
  const { labels, edges, ground, inputs, outputs } = system.network ?? {};
  return {
    matrix: edges ? undefined : encodeMatrix(system),
    edges: edges && encodeEdges(edges),
    ground,
    vector: toArray(system.b),
    labels,
    inputs,
    outputs,
    initial_guess: x0 && toArray(x0),
  };
}

/** Replaces the `limit` of an edge or output with `min` and `max`. */
function expandLimit({ limit, ...rest }) {
  if (limit == null) return rest;
  return { ...rest, min: -limit, max: limit };
}

/** Returns an object for each row of the columns. */
function decodeEdges(columns) {
  const edges = columns.weight.map(() => ({}));
  for (const [field, column] of Object.entries(columns)) {
    for (const [k, edge] of edges.entries()) edge[field] = column[k];
  }
  return edges.map(expandLimit);
}

/** Returns the network of a system, with an object for each edge, and with `min` and `max` in place of `limit`. */
export function readNetworkFields({ labels, edges, vector, ground, inputs, outputs }) {
  return { labels, edges: edges && decodeEdges(edges), b: vector, ground, inputs, outputs: outputs?.map(expandLimit) };
}

export function decodeSystem({ matrix: { rows, data }, vector }) {
  const rowPointers = Uint32Array.from(data.row_pointers);
  const colIndices = Uint32Array.from(data.col_indices);
  const values = Float64Array.from(data.values);
  const b = Float64Array.from(vector);
  return { A: { size: rows, values, rowPointers, colIndices }, b };
}

/** Returns the fields that a `Solution` and a `State` have in common. */
export const decodeAccuracy = ({ error_bound: bound, residual_norm, doubtful_inputs = 0 }) => ({
  errorBound: bound?.absolute ?? Infinity,
  errorBoundKind: bound?.kind ?? 'none',
  residualNorm: residual_norm ?? Infinity,
  doubtfulInputs: doubtful_inputs,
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
