// The methods that edit a live system, and their updates in the form of the HTTP API, which both backends take.

import { toArray } from './input.js';
import { countTerms } from './named_inputs.js';
import { toUpdate } from './network.js';

const EDGE_FIELDS = ['name', 'from', 'to', 'weight', 'shift', 'offset', 'min', 'max'];

/** The base class of the live systems. */
export class Editable {
  #apply;

  /** @param {(edits: any[]) => Promise<void>} apply Applies the checked edits of one call as an atomic update. */
  constructor(apply) {
    this.#apply = apply;
  }

  add(...call) {
    return this.#edit('add', call);
  }

  set(...call) {
    return this.#edit('set', call);
  }

  setEdge(...call) {
    return this.#edit('setEdge', call);
  }

  setLimits(...call) {
    return this.#edit('setLimits', call);
  }

  addNode(...call) {
    return this.#edit('addNode', call);
  }

  addGroundedNode(...call) {
    return this.#edit('addGroundedNode', call);
  }

  removeNode(...call) {
    return this.#edit('removeNode', call);
  }

  addEdge(...call) {
    return this.#edit('addEdge', call);
  }

  removeEdge(...call) {
    return this.#edit('removeEdge', call);
  }

  setInputs(...call) {
    return this.#edit('setInputs', call);
  }

  addInputs(...call) {
    return this.#edit('addInputs', call);
  }

  removeInputs(...call) {
    return this.#edit('removeInputs', call);
  }

  async #edit(method, call) {
    await this.#apply(toUpdate(method, call));
  }
}

/** Returns the number of entries, nodes, edges, inputs and outputs that `edits` list. */
export function countEdits(edits) {
  let count = 0;
  for (const edit of edits) {
    const items = edit.change ? edit.values : Object.values(edit)[0];
    count += items.length;
    for (const input of edit.add_inputs ?? []) count += countTerms(input);
  }
  return count;
}

/** Merges edits into one update. */
export function encodeEdits(edits) {
  /** @type {Record<string, any>} */
  const update = {};
  for (const edit of edits) {
    if (edit.change) {
      appendEntries(update, edit);
    } else {
      const { timestamp, ...lists } = edit;
      for (const [field, items] of Object.entries(lists)) append(update, field, items);
      if (timestamp !== undefined) update.timestamp = timestamp;
    }
  }

  if (update.add_edges) update.add_edges = encodeEdges(update.add_edges);
  if (update.inputs) update.inputs = Object.fromEntries(update.inputs);
  return update;
}

export const encodeCase = ({ name, edits }) => ({ name, ...encodeEdits(edits) });

/** Returns edges as columns. There is no `shift` if all are 0. */
export function encodeEdges(edges) {
  const hasShift = edges.some(edge => edge.shift);
  const columns = {};
  for (const field of EDGE_FIELDS) {
    if (field === 'shift' && !hasShift) continue;
    columns[field] = edges.map(edge => edge[field] ?? null);
  }
  return columns;
}

/** Appends edits of `b`, or of `A` if they have `cols`. */
function appendEntries(update, { change, rows, cols, values }) {
  const prefix = change === 'add' ? 'delta' : 'set';
  const field = cols ? `${prefix}_matrix` : `${prefix}_costs`;
  update[field] ??= {};

  const entries = update[field];
  if (cols) {
    append(entries, 'rows', rows);
    append(entries, 'cols', cols);
  } else {
    append(entries, 'indices', rows);
  }
  append(entries, 'values', values);
}

function append(object, field, items) {
  const list = object[field];
  if (list) for (const item of items) list.push(item);
  else object[field] = toArray(items);
}
