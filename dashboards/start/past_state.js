// Loads one version from a session's history, and fits it to the layout of the present.

import { decodeNetwork } from '../../client/network.js';
import { readNetworkFields } from '../../client/remote/encoding.js';
import { Network } from './network.js';

/** @typedef {import('../../clients/javascript/src/wire.js').PictureResponse} Layout */
/** @typedef {import('../../clients/javascript/src/wire.js').SystemResponse} System */
/** @typedef {(resource: string, query: object) => Promise<any>} Read Requests a resource of the session. */

/**
 * @typedef {object} PastState
 * @property {number} version
 * @property {import('../../clients/javascript/src/wire.js').InputStatus[]} inputs
 * @property {import('../../clients/javascript/src/wire.js').OutputValue[]} outputs The edges are first.
 * @property {import('../../clients/javascript/src/wire.js').SolutionResponse} solution
 * @property {System} [system] Absent for a large system.
 */

/** A layout has at most this many nodes, so the edges of a larger system are not drawn. */
const MAX_LOADED_UNKNOWNS = 10_000;

/**
 * Loads the state at a version or an RFC 3339 time. The requests take turns, because each occupies a solver.
 * @param {number | string} point
 * @param {Read} read
 * @returns {Promise<PastState>}
 */
export async function loadPastState(point, read) {
  const { system_version: at, inputs } = await read('inputs', { at: point });
  // With `settled=0`, a version without a solution is not an error.
  const solution = await read('solution', { at, settled: 0 });
  const { outputs } = await read('outputs', { at, settled: 0 });
  const system = solution.x.length <= MAX_LOADED_UNKNOWNS ? await read('system', { at }) : undefined;
  return { version: at, inputs, outputs, solution, system };
}

/**
 * Returns the `edges` and `couplings` of a layout for a matrix in CSR form.
 * @param {System['matrix']} matrix
 */
function couplingsOf({ rows, data: { row_pointers: pointers, col_indices: columns, values } }) {
  const pairs = new Map();
  for (let row = 0; row < rows; row++) {
    for (let k = pointers[row]; k < pointers[row + 1]; k++) {
      if (columns[k] === row) continue;
      const edge = [Math.min(row, columns[k]), Math.max(row, columns[k])];
      const pair = pairs.get(String(edge)) ?? { edge, coupling: [0, 0] };
      pair.coupling[row === edge[0] ? 0 : 1] = values[k];
      pairs.set(String(edge), pair);
    }
  }
  const list = [...pairs.values()];
  return { edges: list.map(({ edge }) => edge), couplings: list.map(({ coupling }) => coupling) };
}

/**
 * Returns the nodes of the present `layout` for a past solution, or `undefined` if it lacks any of them.
 * @param {PastState['solution']} solution
 * @param {{ layout?: Layout, labels?: string[] }} present
 */
function placeNodes({ x, labels }, { layout, labels: presentLabels }) {
  if (!layout || layout.kind === 'profile') return undefined;
  const { kind, positions, indices, unknowns } = layout;
  const hasSameLabels = !labels || !presentLabels || labels.every((label, node) => label === presentLabels[node]);
  if (x.length === unknowns && hasSameLabels) return { kind, positions, indices };
  if (!labels || !presentLabels) return undefined;

  const positionByLabel = new Map(presentLabels.map((label, node) => [label, positions[node]]));
  const moved = labels.map(label => label && positionByLabel.get(label));
  return moved.every(Boolean) ? { kind: 'graph', positions: moved } : undefined;
}

/**
 * Returns the arguments of `Picture.setStructure` for a past state. The server lays out only the present, so the
 * positions are those of the present. Without them, x is plotted against its index.
 * @param {PastState} state
 * @param {{ layout?: Layout, labels?: string[] }} present
 */
export function structureOf({ solution, system }, present) {
  const unknowns = solution.x.length;
  const nodes = placeNodes(solution, present);
  if (!nodes) return { layout: { kind: 'profile', edges: [], unknowns } };
  if (!system || nodes.indices) return { layout: { ...nodes, edges: [], unknowns } };

  if (system.edges) {
    const network = new Network(decodeNetwork(readNetworkFields(system)));
    return { layout: { ...nodes, unknowns }, network };
  }

  const { edges, couplings } = couplingsOf(system.matrix);
  // The matrix lacks what inputs add to it, so its entries would draw wrong flows.
  const isPartial = system.inputs?.some(input => input.matrix);
  return { layout: { ...nodes, edges, couplings: isPartial ? undefined : couplings, unknowns } };
}
