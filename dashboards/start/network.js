// The edges of a system that is defined by them, with their flows and loadings.

import { countOf, formatNumber, formatPercent } from '../common/format.js';

/** The lowest loading of each class of lines. The style sheet has a color for each, in `--loading-scale`. */
export const LOADING_CLASSES = [0, 0.5, 0.8, 1];

export class Network {
  /** Takes the result of the package's `readNetwork`, and the unit of flows and of b if it is known. */
  constructor(definition, unit) {
    const { labels, edges, b } = definition;
    Object.assign(this, { labels, unit, size: b.length });
    this.setValues(definition);
    this.hasLimits = edges.some(({ min, max }) => min !== undefined || max !== undefined);
    this.edgeByName = new Map(edges.map(({ name }, edge) => [name, edge]));
    /** The nodes of each edge. An edge to the ground has its node twice. */
    this.ends = edges.map(({ from, to }) => [from ?? to, to ?? from]);
    const counts = new Map();
    /** The number of earlier edges that are parallel to each edge. */
    this.parallelRanks = this.ends.map(ends => {
      const key = ends.toSorted().join();
      const rank = counts.get(key) ?? 0;
      counts.set(key, rank + 1);
      return rank;
    });
  }

  /** Takes the edges, which have their own weights, and the inputs from a result of `readNetwork`. */
  setValues({ edges, inputs }) {
    this.edges = edges;
    /** The inputs that multiply the weight of an edge, by its name. */
    this.inputsByEdge = new Map();
    for (const input of inputs) {
      for (const name of input.edges ?? []) this.inputsByEdge.set(name, [...this.#inputsOf(name), input]);
    }
  }

  #inputsOf(name) {
    return this.inputsByEdge.get(name) ?? [];
  }

  /** Returns the weight of an edge, including its inputs. */
  weightOf(edge) {
    const { name, weight } = this.edges[edge];
    return this.#inputsOf(name).reduce((product, { value }) => product * value, weight);
  }

  /** Returns the name of an input that takes an edge out of service, if there is one. */
  openedBy(edge) {
    return this.#inputsOf(this.edges[edge].name).find(({ value }) => value === 0)?.name;
  }

  /** Returns whether a later result of `readNetwork` has the same nodes and edges in the same positions. */
  hasStructure(definition) {
    const key = ({ labels, edges }) => JSON.stringify([labels, edges?.map(({ name, from, to }) => [name, from, to])]);
    return key(this) === key(definition);
  }

  flowsAt(x) {
    return this.edges.map(({ from, to, shift, offset }, edge) => {
      const weight = this.weightOf(edge);
      return weight && weight * ((x[from] ?? 0) - (x[to] ?? 0) - shift) + offset;
    });
  }

  /** Returns `flow` as a fraction of the limit on its side of 0, or NaN if there is none. */
  loadingOf(edge, flow) {
    const limit = this.edges[edge][flow < 0 ? 'min' : 'max'];
    return (flow < 0 ? limit < 0 : limit > 0) ? flow / limit : NaN;
  }

  nodeName(node) {
    return node === null ? 'ground' : this.labels?.[node] || String(node);
  }

  formatFlow(flow) {
    return [formatNumber(Math.abs(flow)), this.unit].filter(Boolean).join(' ');
  }

  describeEdge(edge) {
    const { name, from, to } = this.edges[edge];
    return `${name} (${this.nodeName(from)}–${this.nodeName(to)})`;
  }

  describeIsland({ unknowns: [first], count, imbalance, balanced }) {
    const nodes = count === 1 ? first : `${first} and ${countOf(count - 1, 'other node')}`;
    const balance = balanced
      ? 'no imbalance'
      : `a ${imbalance > 0 ? 'surplus' : 'deficit'} of ${this.formatFlow(imbalance)}`;
    return `This cuts off ${nodes}, an island with ${balance}.`;
  }

  describeFlow(edge, flow) {
    if (!Number.isFinite(flow)) return 'flow undetermined';
    const loading = this.loadingOf(edge, flow);
    return `${this.formatFlow(flow)}, ${Number.isNaN(loading) ? 'no limit' : `${formatPercent(loading)} of the limit`}`;
  }
}
