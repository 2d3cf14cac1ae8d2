// Draws the solution as a height field: each node is raised above its position in the plane by its entry of x.
// A "node" is a point of the picture and an "index" is an unknown. They differ when only some unknowns are drawn.

import { createElement, prefersReducedMotion } from '../common/dom.js';
import { AXIS_HEIGHT_PX, AXIS_WIDTH_PX, paintIndexAxis, paintValueAxis } from './axes.js';
import { LOADING_CLASSES } from './network.js';

/** Fraction of the canvas's shorter side that is used for heights. Large heights would make a graph's edges cross. */
const HEIGHT_FRACTIONS = { grid: 0.3, graph: 0.12 };

/** Vertical foreshortening of the ground plane. */
const TILT = 0.7;

const MARGIN_PX = 22;

/** A graph with more edges is drawn with thin lines. */
const LARGE_EDGE_COUNT = 3000;

/** The length of an edge to the ground. */
const GROUND_EDGE_PX = 20;
/** The distance between parallel edges. */
const PARALLEL_GAP_PX = 5;

/** Returns the range of an axis on which all values are equal. */
const rangeOfConstant = value => (value < 0 ? [value, 0] : [0, value || 1]);

export class Picture {
  constructor(canvas, legend) {
    this.canvas = canvas;
    this.legend = legend;
    this.context = canvas.getContext('2d');
    this.labels = new Map();
    this.clear();
    this.loadTheme();
    new ResizeObserver(() => {
      this.layOut();
      this.requestPaint();
    }).observe(canvas);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => {
      this.loadTheme();
      this.requestPaint();
    });
  }

  /** Reads the colors from the style sheet and interpolates a 32-step palette from low to high values. */
  loadTheme() {
    const style = getComputedStyle(document.documentElement);
    this.themeColor = name => style.getPropertyValue(name).trim();
    this.loadingColors = this.themeColor('--loading-scale').split(/\s+/);
    this.renderLegend();
    const stops = this.themeColor('--color-scale')
      .split(/\s+/)
      .map(stop => stop.match(/\w\w/g).map(hex => parseInt(hex, 16)));
    this.palette = Array.from({ length: 32 }, (_, i) => {
      const position = (i / 32) * (stops.length - 1);
      const low = Math.floor(position);
      const fraction = position - low;
      return `rgb(${stops[low].map((from, channel) => Math.round(from + fraction * (stops[low + 1][channel] - from)))})`;
    });
  }

  clear() {
    // `values` is the solution at each node. `heights` is what is drawn; it is animated toward `values`.
    Object.assign(this, {
      positions: null,
      unknowns: null,
      values: null,
      heights: null,
      range: null,
      selected: null,
      hovered: null,
    });
    // For a network, `flows` has the flow on each edge, unless the system is unsolvable. `outage` is drawn in its place.
    Object.assign(this, { network: null, flows: null, outage: null });
    this.renderLegend();
    this.labels.clear();
    this.requestPaint();
  }

  /** Sets the nodes and edges from the response of `GET /api/v1/sessions/{id}/picture`. A `network` has its own edges. */
  setStructure(structure, network) {
    this.clear();
    const { unknowns, kind } = structure;
    this.kind = kind;
    this.unknowns = unknowns;
    this.columns = undefined;
    this.network = network;
    this.edges = network?.ends ?? structure.edges;
    this.renderLegend();
    this.couplings = structure.couplings;
    this.diagonal = structure.diagonal;
    this.indices = structure.indices;
    this.positions = structure.positions;

    // A grid is rotated by 45°, so that it is viewed from a corner.
    if (kind === 'grid') {
      const [lastColumn, lastRow] = structure.positions.at(-1);
      this.columns = lastColumn + 1;
      this.positions = structure.positions.map(([column, row]) => [column - row + lastRow, column + row]);
    }
    if (kind === 'profile') {
      const nodeCount = Math.min(unknowns, 2000);
      this.positions = Array.from({ length: nodeCount }, (_, node) => [node, 0]);
      if (nodeCount < unknowns)
        this.indices = this.positions.map((_, node) => Math.floor((node * unknowns) / nodeCount));
    }

    this.nodeByIndex = this.indices && new Map(this.indices.map((index, node) => [index, node]));
    this.incidentEdges = this.positions.map(() => []);
    for (const [edge, ends] of this.edges.entries()) {
      for (const node of new Set(ends)) this.incidentEdges[node].push(edge);
    }
    this.layOut();
  }

  renderLegend() {
    this.legend.hidden = !this.network?.hasLimits;
    if (this.legend.hidden) return;
    const item = (color, text) =>
      createElement('li', {}, createElement('span', { style: `background: ${color}` }), text);
    const percents = LOADING_CLASSES.map(loading => 100 * loading);
    const { unit } = this.network;
    const range = (from, to) => (to ? `${from}–${to} %` : `over ${from} %`);
    this.legend.replaceChildren(
      createElement('li', {}, 'Flow in % of the limit:'),
      ...percents.map((from, i) => item(this.loadingColors[i], range(from, percents[i + 1]))),
      item(this.themeColor('--no-limit'), 'no limit or undetermined'),
      ...(this.edges?.length > LARGE_EDGE_COUNT || !unit ? [] : [createElement('li', {}, `Width: flow in ${unit}`)]),
    );
  }

  nameOf(node) {
    return this.network?.nodeName(node) ?? String(this.indexOf(node));
  }
  indexOf(node) {
    return this.indices ? this.indices[node] : node;
  }
  /** Prefers the label, because another client can give the position to a new node. */
  idOf(index) {
    return this.network?.labels?.[index] || index;
  }
  nodeOf(index) {
    return this.nodeByIndex ? this.nodeByIndex.get(index) : index;
  }

  /** Sets the full solution vector and starts the animation toward it. The scale is frozen during a drag. */
  setSolution(x) {
    this.values = Float64Array.from(this.positions, (_, node) => x[this.indexOf(node)]);
    const [low, high] = this.valueRange();
    if (!this.range || !this.isDragging) this.targetRange = high > low ? [low, high] : rangeOfConstant(low);
    if (!this.heights || prefersReducedMotion())
      Object.assign(this, { heights: this.values.slice(), range: this.targetRange });
    this.requestPaint();
  }

  valueRange() {
    return this.values.reduce(
      ([low, high], value) => [Math.min(low, value), Math.max(high, value)],
      [Infinity, -Infinity],
    );
  }

  /** Scales the ground plane to fill the canvas, swapping its axes if that matches the canvas's orientation. */
  layOut() {
    const { clientWidth: width, clientHeight: height } = this.canvas;
    const scale = devicePixelRatio || 1;
    this.canvas.width = width * scale;
    this.canvas.height = height * scale;
    if (!this.positions) return;
    if (this.kind === 'profile') return this.layOutProfile(width, height);

    this.maxHeightPx = HEIGHT_FRACTIONS[this.kind] * Math.min(width, height);
    const extent = axis => this.positions.reduce((max, position) => Math.max(max, position[axis]), 0) || 1;
    const available = [width - AXIS_WIDTH_PX - 2 * MARGIN_PX, height - this.maxHeightPx - 2 * MARGIN_PX];
    const swapAxes = (extent(0) - extent(1)) * (available[0] - available[1] / TILT) < 0;
    const [xAxis, yAxis] = swapAxes ? [1, 0] : [0, 1];
    const zoom = Math.min(available[0] / extent(xAxis), available[1] / (TILT * extent(yAxis)));
    const left = (width + AXIS_WIDTH_PX - zoom * extent(xAxis)) / 2;
    const top = (height + this.maxHeightPx - zoom * TILT * extent(yAxis)) / 2;
    this.groundPoints = this.positions.map(position => [
      left + zoom * position[xAxis],
      top + zoom * TILT * position[yAxis],
    ]);
    // The axis stands beside the leftmost node, whose height it therefore shows directly.
    const leftmost = this.groundPoints.reduce((best, point) => (point[0] < best[0] ? point : best));
    this.axisOrigin = [leftmost[0] - MARGIN_PX, leftmost[1]];
  }

  layOutProfile(width, height) {
    const left = AXIS_WIDTH_PX + MARGIN_PX;
    const bottom = height - AXIS_HEIGHT_PX - MARGIN_PX / 2;
    const spacing = (width - MARGIN_PX - left) / (this.positions.length - 1 || 1);

    this.maxHeightPx = bottom - MARGIN_PX;
    this.groundPoints = this.positions.map((_, node) => [left + spacing * node, bottom]);
    this.axisOrigin = [AXIS_WIDTH_PX, bottom];
  }

  /** Maps the displayed range of values to [0, 1]. */
  normalize(value) {
    return (value - this.range[0]) / (this.range[1] - this.range[0]);
  }

  /** Returns the canvas coordinates of a node at its current height. */
  project(node) {
    const [left, top] = this.groundPoints[node];
    return [left, top - this.maxHeightPx * this.normalize(this.heights[node])];
  }

  paletteIndex(value) {
    return Math.max(0, Math.min(31, Math.floor(32 * this.normalize(value))));
  }
  colorOf(value) {
    return this.palette[this.paletteIndex(value)];
  }
  nodeColor(node) {
    return this.network?.hasLimits ? this.themeColor('--muted') : this.colorOf(this.heights[node]);
  }
  isDisconnected(edge) {
    return this.network ? !this.network.weightOf(edge) : this.couplings?.[edge].every(value => value === 0);
  }
  shownFlow(edge) {
    return (this.outage?.flows ?? this.flows)?.[edge] ?? NaN;
  }

  /** Returns the canvas coordinates of an edge's ends. Parallel edges lie side by side, and those to the ground fan out. */
  segmentOf(edge) {
    const [i, j] = this.edges[edge];
    const from = this.project(Math.min(i, j));
    const to = this.project(Math.max(i, j));
    const rank = this.network?.parallelRanks[edge] ?? 0;
    const side = (rank % 2 ? 1 : -1) * Math.ceil(rank / 2);
    const gap = this.edges.length > LARGE_EDGE_COUNT ? 1 : PARALLEL_GAP_PX;
    if (i === j) return [from, [from[0] + 2 * gap * side, from[1] + GROUND_EDGE_PX]];
    if (!side) return [from, to];
    const dx = to[0] - from[0];
    const dy = to[1] - from[1];
    const shift = (side * gap) / (Math.hypot(dx, dy) || 1);
    return [from, to].map(([left, top]) => [left - shift * dy, top + shift * dx]);
  }

  /** Finds the nearest node and edge within `radius` of a canvas point. `isEdge` is true if the edge is the better hit. */
  hitTest([left, top], radius) {
    let node;
    let edge;
    let nodeDistance = radius;
    let edgeDistance = radius / 2;
    let isEdge = true;

    for (const candidate of this.positions.keys()) {
      const point = this.project(candidate);
      const distance = Math.hypot(point[0] - left, point[1] - top);
      if (distance < nodeDistance) {
        node = candidate;
        nodeDistance = distance;
      }
    }

    if (this.couplings) {
      for (const candidate of this.edges.keys()) {
        const [from, to] = this.segmentOf(candidate);
        const dx = to[0] - from[0];
        const dy = to[1] - from[1];
        const fraction = ((left - from[0]) * dx + (top - from[1]) * dy) / (dx ** 2 + dy ** 2 || 1);
        if (fraction < 0 || fraction > 1) continue;
        const distance = Math.hypot(from[0] + fraction * dx - left, from[1] + fraction * dy - top);
        // The edge wins near its middle, or if no node is close.
        if (distance < edgeDistance) {
          edge = candidate;
          edgeDistance = distance;
          isEdge = nodeDistance > Math.min(8, Math.hypot(dx, dy) / 3);
        }
      }
    }

    return { node, edge, isEdge: edge !== undefined && isEdge };
  }

  requestPaint() {
    this.pendingPaint ??= requestAnimationFrame(() => {
      this.pendingPaint = null;
      this.paint();
    });
  }

  paint() {
    const { context, canvas } = this;
    const scale = canvas.width / canvas.clientWidth;
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.clearRect(0, 0, canvas.clientWidth, canvas.clientHeight);
    if (!this.values || !canvas.clientWidth) return;

    const span = this.targetRange[1] - this.targetRange[0];
    this.range = this.range.map((limit, i) => {
      const remaining = this.targetRange[i] - limit;
      return Math.abs(remaining) < 1e-3 * span ? this.targetRange[i] : limit + 0.25 * remaining;
    });
    let isAnimating = this.range.some((limit, i) => limit !== this.targetRange[i]);
    for (const [node, height] of this.heights.entries()) {
      const remaining = this.values[node] - height;
      const hasArrived = Math.abs(remaining) * this.maxHeightPx < 0.2 * span;
      this.heights[node] = hasArrived ? this.values[node] : height + 0.4 * remaining;
      isAnimating ||= !hasArrived;
    }

    context.lineCap = 'round';
    context.lineJoin = 'round';
    this.points = this.positions.map((_, node) => this.project(node));
    this.paintAxes();
    if (this.kind === 'profile' && this.points.length <= 400) this.paintStems();
    if (this.kind === 'grid') this.paintSurface();
    this.paintEdges();
    this.paintNodes();
    if (this.outage) this.paintOutage();
    if (isAnimating) this.requestPaint();
  }

  /** Strokes all segments as a single path. */
  strokeSegments(color, width, segments) {
    const { context } = this;
    context.strokeStyle = color;
    context.lineWidth = width;
    context.beginPath();
    for (const [from, to] of segments) {
      context.moveTo(...from);
      context.lineTo(...to);
    }
    context.stroke();
  }

  /** Draws the scale of the heights. Only a profile has a horizontal scale. */
  paintAxes() {
    const { context, range, groundPoints } = this;
    const color = this.themeColor('--muted');
    const title = this.kind === 'profile' ? this.quantity : `Height: ${this.quantity}`;
    paintValueAxis(context, color, { title, range, origin: this.axisOrigin, height: this.maxHeightPx });
    if (this.kind !== 'profile') return;

    const [left, bottom] = groundPoints[0];
    const last = this.indexOf(groundPoints.length - 1);
    paintIndexAxis(context, color, {
      last,
      origin: [left, bottom + MARGIN_PX / 2],
      width: groundPoints.at(-1)[0] - left,
    });
  }

  paintStems() {
    this.strokeSegments(
      this.themeColor('--border'),
      1,
      this.groundPoints.map((point, node) => [point, this.points[node]]),
    );
  }

  /** Paints the cells of a grid from back to front. Consecutive cells of the same color share one path. */
  paintSurface() {
    const { context, points, positions, heights, columns } = this;
    let pathColor;
    const flush = () => {
      context.fill();
      context.stroke();
    };
    context.lineWidth = 0.6;
    context.beginPath();

    for (let node = 0; node + columns + 1 < positions.length; node++) {
      if ((node + 1) % columns === 0) continue;
      const corners = [node, node + 1, node + columns + 1, node + columns];
      const color = this.colorOf((heights[corners[0]] + heights[corners[2]]) / 2);
      if (color !== pathColor) {
        if (pathColor) flush();
        pathColor = color;
        context.fillStyle = color;
        context.strokeStyle = color;
        context.beginPath();
      }
      context.moveTo(...points[corners[0]]);
      for (const corner of corners) context.lineTo(...points[corner]);
      context.closePath();
    }
    flush();
  }

  /**
   * Paints the edges, with width showing the flow. Color shows the loading if there are limits, and otherwise the
   * height. Disconnected edges are dashed.
   */
  paintEdges() {
    const { edges, heights, couplings, network } = this;
    const isLarge = edges.length > LARGE_EDGE_COUNT;
    const strokes = new Map();
    const disconnected = [];
    const noLimitColor = this.themeColor('--no-limit');

    const flows =
      !isLarge &&
      (network || couplings) &&
      this.kind === 'graph' &&
      edges.map(([i, j], edge) =>
        Math.abs(network ? this.shownFlow(edge) || 0 : couplings[edge][0] * (heights[i] - heights[j])),
      );
    const fullWidthFlow = (flows && flows.toSorted((a, b) => a - b)[Math.floor(0.97 * flows.length)]) || 1;

    for (const [edge, [i, j]] of edges.entries()) {
      if (this.isDisconnected(edge) || edge === this.outage?.edge) {
        disconnected.push(this.segmentOf(edge));
        continue;
      }
      if (this.kind === 'grid' && !network?.hasLimits) continue;
      let width = flows ? Math.round(1 + 5 * Math.sqrt(Math.min(1, flows[edge] / fullWidthFlow))) : isLarge ? 0.9 : 1.6;
      let color = this.colorOf((heights[i] + heights[j]) / 2);
      let level = 0;
      if (network?.hasLimits) {
        const loading = network.loadingOf(edge, this.shownFlow(edge));
        level = Number.isNaN(loading)
          ? -1
          : Math.max(
              0,
              LOADING_CLASSES.findLastIndex(lowest => loading > lowest),
            );
        color = this.loadingColors[level] ?? noLimitColor;
        width = Math.max(width, 1.3 * level);
      }
      const style = `${width} ${color}`;
      if (!strokes.has(style)) strokes.set(style, { level, color, width, segments: [] });
      strokes.get(style).segments.push(this.segmentOf(edge));
    }

    // The most loaded lines are on top.
    for (const { color, width, segments } of [...strokes.values()].sort((a, b) => a.level - b.level)) {
      this.strokeSegments(color, width, segments);
    }

    this.context.setLineDash([2, 6]);
    this.strokeSegments(this.themeColor('--text'), 1.5, disconnected);
    this.context.setLineDash([]);
    if (this.hovered?.isEdge) this.strokeSegments(this.themeColor('--text'), 3, [this.segmentOf(this.hovered.edge)]);
  }

  /** Circles the line that has failed and the one that it overloads most, which can be too short to see. */
  paintOutage() {
    const {
      context,
      network,
      outage: { edge, worst },
    } = this;
    const mark = (marked, text, color) => {
      const [from, to] = this.segmentOf(marked);
      return {
        label: `${network.edges[marked].name} ${text}`,
        color,
        left: (from[0] + to[0]) / 2,
        top: (from[1] + to[1]) / 2,
      };
    };
    const marks = [mark(edge, 'out', this.themeColor('--text'))];
    if (worst !== undefined) marks.push(mark(worst, 'overloaded', this.loadingColors.at(-1)));

    // The upper circle is labeled above and the lower one below, so that neither label covers the other circle.
    for (const [i, { label, color, left, top }] of marks.sort((a, b) => a.top - b.top).entries()) {
      Object.assign(context, { strokeStyle: color, lineWidth: 2 });
      context.beginPath();
      context.arc(left, top, 14, 0, 2 * Math.PI);
      context.stroke();
      this.paintLabel(label, left, top + (i ? 29 : -20));
    }
  }

  paintLabel(text, left, top) {
    const { context } = this;
    const font = '600 12px system-ui, sans-serif';
    const strokeStyle = this.themeColor('--background');
    const fillStyle = this.themeColor('--text');
    Object.assign(context, { font, textAlign: 'center', lineWidth: 4, strokeStyle, fillStyle });
    const halfWidth = context.measureText(text).width / 2;
    const center = Math.max(halfWidth, Math.min(left, this.canvas.clientWidth - halfWidth));
    context.strokeText(text, center, top);
    context.fillText(text, center, top);
  }

  paintNodes() {
    const { context, points } = this;
    const background = this.themeColor('--background');
    const foreground = this.themeColor('--text');
    const paintDot = (node, radius, outline) => {
      context.beginPath();
      context.arc(...points[node], radius, 0, 2 * Math.PI);
      context.fillStyle = this.nodeColor(node);
      context.fill();
      context.strokeStyle = outline;
      context.lineWidth = 1.5;
      context.stroke();
    };

    if (points.length <= 400) {
      for (const node of points.keys()) paintDot(node, this.canvas.clientWidth < 500 ? 3 : 4.5, background);
    } else if (!this.edges.length) {
      for (const node of points.keys()) paintDot(node, 1, this.colorOf(this.heights[node]));
    }
    if (this.hovered && !this.hovered.isEdge) paintDot(this.hovered.node, 7, foreground);
    if (this.selected !== null) paintDot(this.selected, 8, foreground);

    // The labels of an outage would overlap these.
    if (this.outage) return;
    for (const [node, label] of this.labels) this.paintLabel(label, points[node][0], points[node][1] - 13);
  }
}
