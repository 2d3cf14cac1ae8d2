// Converts between the forms of this package and the JSON of the HTTP API.

import { LAYOUTS, toSnakeCase } from '../input.js';

/** Unlike `crypto.randomUUID`, this also works on a page without HTTPS. */
export function randomId() {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, '0')).join('');
}

export function encodeSystem({ size, layout, first, second, values, b }, x0) {
  const [firstName, secondName] = LAYOUTS[layout].map(toSnakeCase);
  const data = { [firstName]: [...first], [secondName]: [...second], values: [...values] };
  return { matrix: { rows: size, cols: size, format: layout, data }, vector: [...b], initial_guess: x0 && [...x0] };
}

export function encodeEdits({ change, rows, cols, values }) {
  if (change === 'add') {
    return cols
      ? { delta_matrix: { rows: [...rows], cols: [...cols], values: [...values] } }
      : { delta_costs: { indices: [...rows], values: [...values] } };
  }
  return cols
    ? { matrix_updates: Array.from(values, (new_value, i) => ({ row: rows[i], col: cols[i], new_value })) }
    : { rhs_updates: Array.from(values, (new_value, i) => ({ index: rows[i], new_value })) };
}

export function decodeSystem({ matrix: { rows, data }, vector }) {
  const [rowPointers, colIndices] = [data.row_pointers, data.col_indices].map(list => Uint32Array.from(list));
  const [values, b] = [data.values, vector].map(list => Float64Array.from(list));
  return { A: { size: rows, values, rowPointers, colIndices }, b };
}

/** Returns the fields that a `Solution` and a `State` have in common. */
export const decodeAccuracy = ({ error_bound: bound, residual_norm }) => ({
  errorBound: bound?.absolute ?? Infinity,
  errorBoundKind: bound?.kind ?? 'none',
  residualNorm: residual_norm ?? Infinity,
});

export const decodeSolution = solution => ({
  x: Float64Array.from(solution.x),
  version: solution.settled_version ?? solution.system_version,
  ...decodeAccuracy(solution),
  roundingLimited: solution.rounding_limited ?? false,
  undetermined: solution.undetermined ?? [],
  ...solution.accuracy_warning && { accuracyWarning: solution.accuracy_warning },
});
