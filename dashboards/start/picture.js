// Draws x: every unknown stands as high as its value, above its place in the plane.

/** How much of the canvas's shorter side is height, how flat the plane is seen, and the room around. */
const RISE = 0.3, TILT = 0.62, MARGIN = 22;

class Picture {
  constructor(canvas) {
    this.canvas = canvas;
    this.pen = canvas.getContext('2d');
    this.marks = new Map();
    this.clear();
    this.theme();
    new ResizeObserver(() => { this.fit(); this.draw(); }).observe(canvas);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => { this.theme(); this.draw(); });
  }

  /** Colours of the page's style, low to high. */
  theme() {
    this.shadow = null;
    const style = getComputedStyle(document.documentElement);
    this.colour = name => style.getPropertyValue(name).trim();
    const stops = this.colour('--heights').split(/\s+/).map(stop => stop.match(/\w\w/g).map(part => parseInt(part, 16)));
    this.colours = Array.from({ length: 32 }, (_, at) => {
      const place = at / 32 * (stops.length - 1), low = Math.floor(place), part = place - low;
      return `rgb(${stops[low].map((from, i) => Math.round(from + part * (stops[low + 1][i] - from)))})`;
    });
  }

  clear() {
    Object.assign(this, { places: null, target: null, heights: null, range: null, selected: null, near: null });
    this.marks.clear();
    this.draw();
  }

  /** Takes what the server says of a session's structure. */
  show(structure) {
    this.clear();
    const { unknowns, kind } = structure;
    this.kind = kind;
    this.columns = undefined;
    this.edges = structure.edges;
    this.couplings = structure.couplings;
    this.diagonal = structure.diagonal;
    this.indices = structure.indices;
    this.places = structure.positions;
    // A grid is seen from a corner.
    if (kind === 'grid') {
      const lines = structure.positions.at(-1)[1];
      this.columns = structure.positions.at(-1)[0] + 1;
      this.places = structure.positions.map(([across, down]) => [across - down + lines, across + down]);
    }
    if (kind === 'profile') {
      const shown = Math.min(unknowns, 2000);
      this.places = Array.from({ length: shown }, (_, at) => [at, 0]);
      if (shown < unknowns) this.indices = this.places.map((_, at) => Math.floor(at * unknowns / shown));
    }
    this.nodeOf = this.indices && new Map(this.indices.map((index, node) => [index, node]));
    this.lines = this.places.map(() => []);
    this.edges.forEach((edge, at) => edge.forEach(node => this.lines[node].push(at)));
    this.fit();
  }

  index(node) { return this.indices ? this.indices[node] : node; }
  node(index) { return this.nodeOf ? this.nodeOf.get(index) : index; }

  /** Takes the whole of x; heights follow in a moment. */
  take(x) {
    this.target = Float64Array.from(this.places, (_, node) => x[this.index(node)]);
    const [low, high] = this.extremes();
    if (!this.range || !this.isHeld) this.wanted = [low, high > low ? high : low + 1];
    if (!this.heights || isCalm()) Object.assign(this, { heights: this.target.slice(), range: this.wanted });
    this.draw();
  }

  extremes() {
    return this.target.reduce(([low, high], value) => [Math.min(low, value), Math.max(high, value)], [Infinity, -Infinity]);
  }

  /** Places on the canvas: as large as fits, and upright where the canvas is. */
  fit() {
    const { clientWidth: width, clientHeight: height } = this.canvas, scale = devicePixelRatio || 1;
    this.shadow = null;
    this.canvas.width = width * scale;
    this.canvas.height = height * scale;
    if (!this.places) return;
    const isFlat = this.kind === 'profile', tilt = isFlat ? 0 : TILT;
    this.rise = isFlat ? height - 2 * MARGIN : RISE * Math.min(width, height);
    const far = axis => this.places.reduce((most, place) => Math.max(most, place[axis]), 0) || 1;
    const room = [width - 2 * MARGIN, height - this.rise - 2 * MARGIN];
    const isUpright = !isFlat && (far(0) - far(1)) * (room[0] - room[1] / tilt) < 0;
    const [across, down] = isUpright ? [1, 0] : [0, 1];
    const size = isFlat ? room[0] / far(0) : Math.min(room[0] / far(across), room[1] / (tilt * far(down)));
    const left = (width - size * far(across)) / 2;
    const top = isFlat ? height - MARGIN : (height + this.rise - size * tilt * far(down)) / 2;
    this.ground = this.places.map(place => [left + size * place[across], top + size * tilt * place[down]]);
  }

  /** Of a height, from 0 to 1. */
  part(value) { return (value - this.range[0]) / (this.range[1] - this.range[0]); }
  place(node) {
    const [left, top] = this.ground[node];
    return [left, top - this.rise * this.part(this.heights[node])];
  }
  shade(value) { return Math.max(0, Math.min(31, Math.floor(32 * this.part(value)))); }
  isOpen(edge) { return this.couplings?.[edge].every(value => value === 0); }

  /** The nearest node and edge within reach of a point of the canvas, and whether the edge is meant more than the node. */
  at([left, top], reach) {
    let node, edge, toNode = reach, toEdge = reach / 2, isEdge = true;
    this.places.forEach((_, at) => {
      const place = this.place(at), distance = Math.hypot(place[0] - left, place[1] - top);
      if (distance < toNode) [node, toNode] = [at, distance];
    });
    if (this.couplings) this.edges.forEach(([one, other], at) => {
      const [from, to] = [this.place(one), this.place(other)], along = [to[0] - from[0], to[1] - from[1]];
      const part = ((left - from[0]) * along[0] + (top - from[1]) * along[1]) / (along[0] ** 2 + along[1] ** 2 || 1);
      if (part < 0 || part > 1) return;
      const distance = Math.hypot(from[0] + part * along[0] - left, from[1] + part * along[1] - top);
      // A line is meant by its middle, or where no node is close.
      if (distance < toEdge) [edge, toEdge, isEdge] = [at, distance, toNode > Math.min(8, Math.hypot(...along) / 3)];
    });
    return { node, edge, isEdge: edge !== undefined && isEdge };
  }

  /** Draws with the next frame of the screen. */
  draw() { this.waiting ??= requestAnimationFrame(() => { this.waiting = null; this.paint(); }); }

  paint() {
    const { pen, canvas } = this, scale = canvas.width / canvas.clientWidth;
    pen.setTransform(scale, 0, 0, scale, 0, 0);
    pen.clearRect(0, 0, canvas.clientWidth, canvas.clientHeight);
    if (!this.target || !canvas.clientWidth) return;
    const size = this.wanted[1] - this.wanted[0];
    this.range = this.range.map((end, at) => {
      const way = this.wanted[at] - end;
      return Math.abs(way) < 1e-3 * size ? this.wanted[at] : end + 0.25 * way;
    });
    let isMoving = this.range.some((end, at) => end !== this.wanted[at]);
    this.heights.forEach((height, node) => {
      const way = this.target[node] - height;
      const isThere = Math.abs(way) * this.rise < 0.2 * size;
      this.heights[node] = isThere ? this.target[node] : height + 0.4 * way;
      isMoving ||= !isThere;
    });
    pen.lineCap = pen.lineJoin = 'round';
    this.tops = this.places.map((_, node) => this.place(node));
    this.paintGround();
    if (this.kind === 'grid') this.paintSurface();
    this.paintEdges();
    this.paintNodes();
    if (isMoving) this.draw();
  }

  /** One path for all of these pieces. */
  stroke(colour, width, pieces) {
    const { pen } = this;
    pen.strokeStyle = colour;
    pen.lineWidth = width;
    pen.beginPath();
    for (const [from, to] of pieces) { pen.moveTo(...from); pen.lineTo(...to); }
    pen.stroke();
  }

  /** The shadow of the network, which stays where it is, and what carries its nodes. */
  paintGround() {
    if (this.kind === 'grid') return;
    const { canvas, pen } = this, colour = this.colour('--shadow');
    if (!canvas.width || !canvas.height) return;
    if (!this.shadow) {
      this.shadow = Object.assign(document.createElement('canvas'), { width: canvas.width, height: canvas.height });
      this.pen = this.shadow.getContext('2d');
      this.pen.setTransform(pen.getTransform());
      this.stroke(colour, 1, this.edges.map(([one, other]) => [this.ground[one], this.ground[other]]));
      this.pen = pen;
    }
    pen.drawImage(this.shadow, 0, 0, canvas.clientWidth, canvas.clientHeight);
    if (this.places.length <= 400) this.stroke(colour, 1, this.ground.map((place, node) => [place, this.tops[node]]));
  }

  /** The cells of a grid, the farthest first; those beside each other of one colour together. */
  paintSurface() {
    const { pen, tops, places, heights, columns } = this;
    let colour;
    const finish = () => { pen.fill(); pen.stroke(); };
    pen.lineWidth = 0.6;
    pen.beginPath();
    for (let node = 0; node + columns + 1 < places.length; node++) {
      if ((node + 1) % columns === 0) continue;
      const corners = [node, node + 1, node + columns + 1, node + columns];
      const shade = this.colours[this.shade((heights[corners[0]] + heights[corners[2]]) / 2)];
      if (shade !== colour) {
        if (colour) finish();
        pen.fillStyle = pen.strokeStyle = colour = shade;
        pen.beginPath();
      }
      pen.moveTo(...tops[corners[0]]);
      corners.forEach(corner => pen.lineTo(...tops[corner]));
      pen.closePath();
    }
    finish();
  }

  /** Lines in the colour of their height, the broader the more flows in them. */
  paintEdges() {
    const { edges, heights, couplings, tops } = this, isLarge = edges.length > 3000, groups = new Map(), open = [];
    const flows = !isLarge && couplings && this.kind === 'graph'
      && edges.map(([one, other], edge) => Math.abs(couplings[edge][0] * (heights[one] - heights[other])));
    const most = flows && flows.toSorted((one, other) => one - other)[Math.floor(0.97 * flows.length)] || 1;
    edges.forEach(([one, other], edge) => {
      const piece = [tops[one], tops[other]];
      if (this.isOpen(edge)) return open.push(piece);
      const width = flows ? Math.round(1 + 5 * Math.sqrt(Math.min(1, flows[edge] / most))) : isLarge ? 0.9 : 1.6;
      const key = `${width} ${this.shade((heights[one] + heights[other]) / 2)}`;
      groups.has(key) ? groups.get(key).push(piece) : groups.set(key, [piece]);
    });
    if (this.kind !== 'grid') {
      for (const [key, pieces] of groups) {
        const [width, shade] = key.split(' ').map(Number);
        this.stroke(this.colours[shade], width, pieces);
      }
    }
    this.pen.setLineDash([2, 6]);
    this.stroke(this.colour('--ink'), 1.5, open);
    this.pen.setLineDash([]);
    if (this.near?.isEdge) {
      this.stroke(this.colour('--ink'), 3, [edges[this.near.edge].map(node => tops[node])]);
    }
  }

  paintNodes() {
    const { pen, tops } = this, paper = this.colour('--paper'), isSmall = tops.length <= 400;
    const dot = (node, radius, ring) => {
      pen.beginPath();
      pen.arc(...tops[node], radius, 0, 7);
      pen.fillStyle = this.colours[this.shade(this.heights[node])];
      pen.fill();
      pen.strokeStyle = ring;
      pen.lineWidth = 1.5;
      pen.stroke();
    };
    if (isSmall) tops.forEach((_, node) => dot(node, 4.5, paper));
    else if (!this.edges.length) tops.forEach((_, node) => dot(node, 1, this.colours[this.shade(this.heights[node])]));
    if (this.near && !this.near.isEdge) dot(this.near.node, 7, this.colour('--ink'));
    if (this.selected !== null) dot(this.selected, 8, this.colour('--ink'));
    pen.font = '600 12px system-ui, sans-serif';
    pen.textAlign = 'center';
    pen.lineWidth = 4;
    pen.strokeStyle = paper;
    pen.fillStyle = this.colour('--ink');
    for (const [node, mark] of this.marks) {
      const [left, top] = tops[node];
      pen.strokeText(mark, left, top - 13);
      pen.fillText(mark, left, top - 13);
    }
  }
}
