// Test systems, and an independent check of their solutions.

/** Returns `[A, b]` for the five-point Laplacian on a square grid. The diagonal entry comes first in each row. */
export function laplacian(side) {
  const size = side * side;
  const A = { size, values: [], rowIndices: [], colIndices: [] };
  for (let row = 0; row < size; row++) {
    const neighbors = [row - side, row + side, row % side ? row - 1 : -1, (row + 1) % side ? row + 1 : -1];
    for (const col of [row, ...neighbors.filter(col => col >= 0 && col < size)]) {
      A.rowIndices.push(row);
      A.colIndices.push(col);
      A.values.push(col === row ? 4 : -1);
    }
  }
  return [A, Array(size).fill(1)];
}

/** Parses a real Matrix Market file: coordinates as a matrix, and a dense column as an array. */
export function parseMatrixMarket(text) {
  const lines = text.split('\n').filter(line => line.trim() && !line.startsWith('%'));
  const [[size], ...entries] = lines.map(line => line.trim().split(/\s+/).map(Number));
  const [banner] = text.split('\n', 1);
  if (banner.includes('array')) return entries.flat();
  const mirrored = banner.includes('symmetric')
    ? entries.filter(([i, j]) => i !== j).map(([i, j, v]) => [j, i, v])
    : [];
  const all = entries.concat(mirrored);
  return {
    size,
    rowIndices: all.map(([row]) => row - 1),
    colIndices: all.map(([, col]) => col - 1),
    values: all.map(([, , value]) => value),
  };
}

/** Throws unless ‖b − A x‖₂ ≤ 1e-8 ‖b‖₂, apart from rounding errors. `A` has coordinates. */
export function assertSolves({ values, rowIndices, colIndices }, b, x) {
  const residual = [...b];
  const magnitude = b.map(() => 0);
  for (const [k, value] of values.entries()) {
    residual[rowIndices[k]] -= value * x[colIndices[k]];
    magnitude[rowIndices[k]] += Math.abs(value * x[colIndices[k]]);
  }
  const norm = vector => vector.reduce((sum, value) => Math.hypot(sum, value), 0);
  const limit = 1e-8 * norm(b) + 16 * Number.EPSILON * norm(magnitude);
  if (!(norm(residual) <= limit)) throw new Error(`the residual is ${norm(residual)}, expected at most ${limit}`);
}

/** Solves a well-grounded network by Gauss–Seidel sweeps. `b` and the result are maps by label. */
export function potentials(b, edges, ground) {
  const x = new Map([[null, 0], ...[...b.keys()].map(label => [label, 0]), [ground.node, ground.potential]]);
  const flow = ({ from, to, weight, shift, offset }) => weight * (x.get(from) - x.get(to) - shift) + offset;
  const relax = node => {
    const incident = edges.filter(({ from, to }) => from === node || to === node);
    const outflow = incident.reduce((sum, edge) => sum + (edge.from === node ? 1 : -1) * flow(edge), 0);
    const step = (b.get(node) - outflow) / incident.reduce((sum, { weight }) => sum + weight, 0);
    x.set(node, x.get(node) + step);
    return Math.abs(step);
  };
  const free = [...b.keys()].filter(node => node !== ground.node);
  while (Math.max(...free.map(relax)) > 1e-12);
  return x;
}
