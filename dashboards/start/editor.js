// Interactive editing: dragging a node updates b, and clicking an edge updates A, or the edge if the system is a network.

import { $, createElement } from '../common/dom.js';
import { formatNumber } from '../common/format.js';

/** Maximum number of buttons for the edges of the selected node. */
const MAX_EDGE_BUTTONS = 12;

const MOUSE_RADIUS_PX = 14;
const TOUCH_RADIUS_PX = 26;

export class Editor {
  /**
   * `onEdit` is called with `{ index, delta }` after an update of b, `{ entries }` after an update of A,
   * `{ edge, name, weight }` after an update of an edge, `{}` after an undo, and `{ error }` after a failure.
   */
  constructor(picture, onEdit) {
    Object.assign(this, { picture, onEdit });
    this.reset();

    const canvas = picture.canvas;
    const canvasPoint = event => {
      const bounds = canvas.getBoundingClientRect();
      return [event.clientX - bounds.left, event.clientY - bounds.top];
    };
    const hitAt = event =>
      this.hitTest(canvasPoint(event), event.pointerType === 'mouse' ? MOUSE_RADIUS_PX : TOUCH_RADIUS_PX);

    // If both a node and an edge are in range, the gesture decides: a drag moves the node and a click toggles the edge.
    canvas.addEventListener('pointerdown', event => {
      const hit = hitAt(event);
      this.gesture = { ...hit, startY: event.clientY, startValue: picture.values?.[hit.node], isDrag: false };
      if (hit.node === undefined) return;
      if (!hit.isEdge) this.select(hit.node);
      canvas.setPointerCapture(event.pointerId);
    });
    canvas.addEventListener('pointermove', event => {
      const { gesture } = this;
      if (!gesture) return this.hover(hitAt(event), canvasPoint(event));
      if (gesture.node === undefined) return;
      if (!gesture.isDrag && Math.abs(event.clientY - gesture.startY) > 3) {
        gesture.isDrag = true;
        picture.isDragging = true;
        this.select(gesture.node);
        this.hover({});
      }
      if (!gesture.isDrag) return;
      const [low, high] = picture.range;
      this.moveNode(
        gesture.node,
        gesture.startValue + ((gesture.startY - event.clientY) / picture.maxHeightPx) * (high - low),
      );
    });

    const endGesture = event => {
      const { gesture } = this;
      this.gesture = null;
      picture.isDragging = false;
      if (gesture?.isEdge && !gesture.isDrag && event.type === 'pointerup') this.toggleEdge(gesture.edge);
      if (this.session?.hasSolution) picture.setSolution(this.session.x);
    };
    canvas.addEventListener('pointerup', endGesture);
    canvas.addEventListener('pointercancel', endGesture);
    canvas.addEventListener('pointerleave', () => {
      if (!this.gesture) this.hover({});
    });

    // A touch on a node drags it. A touch anywhere else scrolls the page.
    canvas.addEventListener(
      'touchstart',
      event => {
        if (this.session && this.hitTest(canvasPoint(event.touches[0]), TOUCH_RADIUS_PX).node !== undefined)
          event.preventDefault();
      },
      { passive: false },
    );

    $('node').addEventListener('input', () => {
      const labeled = picture.network?.labels?.indexOf($('node').value) ?? -1;
      const node = labeled >= 0 ? labeled : picture.positions && picture.nodeOf(Number($('node').value));
      if ($('node').value === '' || !picture.positions?.[node]) return;
      picture.selected = node;
      this.render();
    });
    $('value-slider').addEventListener('input', () => this.moveNode(picture.selected, Number($('value-slider').value)));
    $('undo').addEventListener('click', () => this.undo());
  }

  /** Discards the record of edits and makes the editor read-only. */
  reset() {
    Object.assign(this, {
      session: null,
      /** Total added to b, by index. */
      bDeltas: new Map(),
      /** Original couplings or weights of the disconnected edges, by edge. */
      disconnected: new Map(),
      /** Measured Δb / Δx, by index. */
      stiffness: new Map(),
      /** Largest magnitude seen of the diagonal entry, by node. */
      maxDiagonal: new Map(),
      target: null,
      isRestorePending: false,
      gesture: null,
    });
  }

  /** Enables editing of `session`, continuing from the result of an earlier `savedEdits`. */
  enable(session, { bDeltas = [], disconnected = [] }) {
    const { picture } = this;
    // An edge that only an input has opened does not need its own weight restored.
    const isDisconnected = edge =>
      picture.network ? !picture.network.edges[edge].weight : picture.isDisconnected(edge);
    const stillDisconnected = disconnected.filter(([edge]) => picture.edges?.[edge] && isDisconnected(edge));
    Object.assign(this, { session, bDeltas: new Map(bDeltas), disconnected: new Map(stillDisconnected) });
    this.updateLabels();
  }

  disable() {
    this.session = null;
    this.render();
  }

  /** Returns the edits in a form that can be stored as JSON. */
  savedEdits() {
    return { bDeltas: [...this.bDeltas], disconnected: [...this.disconnected] };
  }

  /** Finds the node and edge near a canvas point. A read-only editor ignores edges, unless they have flows to show. */
  hitTest(point, radius) {
    const hit = this.picture.values ? this.picture.hitTest(point, radius) : {};
    return this.session || this.picture.network ? hit : { node: hit.node };
  }

  hover(hit, [left, top] = []) {
    const { picture } = this;
    const { node, edge, isEdge } = hit;
    picture.hovered = isEdge || node !== undefined ? hit : null;
    picture.canvas.style.cursor = !picture.hovered ? '' : isEdge ? 'pointer' : 'ns-resize';
    $('tooltip').hidden = !picture.hovered;
    if (picture.hovered) {
      $('tooltip').value = isEdge
        ? this.describeEdge(edge)
        : `${picture.nameOf(node)}: ${this.formatValue(picture.values[node])}`;
      const maxLeft = picture.canvas.clientWidth - $('tooltip').offsetWidth;
      $('tooltip').style.translate = `${Math.max(0, Math.min(left + 14, maxLeft))}px ${top - 34}px`;
    }
    picture.requestPaint();
  }

  formatValue(value) {
    return [formatNumber(value), this.unit].filter(Boolean).join(' ');
  }

  describeEdge(edge) {
    const { picture } = this;
    const { network } = picture;
    const action = this.session ? `${this.edgeAction(edge)} ` : '';
    if (!network) return `${action}${picture.edges[edge].map(end => picture.indexOf(end)).join('–')}`;

    const input = this.inputHolding(edge);
    if (input) return `${network.describeEdge(edge)}: opened by the input ${input}`;
    return `${action}${network.describeEdge(edge)}: ${network.describeFlow(edge, picture.shownFlow(edge))}`;
  }

  /** Returns the name of the input that keeps an edge out of service, unless this page has disconnected it too. */
  inputHolding(edge) {
    return this.disconnected.has(edge) ? undefined : this.picture.network?.openedBy(edge);
  }

  edgeAction(edge) {
    return this.picture.isDisconnected(edge) ? 'Reconnect' : 'Disconnect';
  }

  select(node) {
    this.picture.selected = node;
    $('node').value = this.picture.nameOf(node);
    $('node').inputMode = this.picture.network?.labels ? 'text' : 'numeric';
    this.render();
  }

  /** Updates the controls for the selected node. */
  render() {
    const { picture } = this;
    const node = picture.selected;
    const slider = $('value-slider');
    if (node === null || !picture.values) return;

    const value = picture.values[node];
    const [low, high] = picture.range;
    const margin = (high - low) / 4;
    if (!this.isMoving) Object.assign(slider, { min: low - margin, max: high + margin, value });
    slider.disabled = !this.session;
    slider.setAttribute('aria-valuetext', this.formatValue(value));
    $('value').value = this.formatValue(value);
    $('undo').hidden = !this.session;
    $('undo').disabled = !this.bDeltas.size && !this.disconnected.size;

    const edges = this.session && picture.couplings ? picture.incidentEdges[node].slice(0, MAX_EDGE_BUTTONS) : [];
    const key = edges.map(edge => `${edge}${picture.isDisconnected(edge)}${this.inputHolding(edge)}`).join();
    if ($('edges').dataset.key !== key) {
      $('edges').dataset.key = key;
      $('edges').replaceChildren(...edges.map(edge => this.createEdgeButton(edge, node)));
    }

    picture.requestPaint();
  }

  createEdgeButton(edge, node) {
    const { picture } = this;
    const otherEnd = edge => picture.edges[edge].find(end => end !== node);
    const other = otherEnd(edge);
    const isParallel =
      picture.network &&
      picture.incidentEdges[node].some(incident => incident !== edge && otherEnd(incident) === other);
    const neighbor = other === undefined ? 'ground' : picture.nameOf(other);
    const line = picture.network ? `${picture.network.edges[edge].name} to` : 'the line to node';
    const disabled = Boolean(this.inputHolding(edge));
    const label = disabled ? this.describeEdge(edge) : `${this.edgeAction(edge)} ${line} ${neighbor}`;
    const className = picture.isDisconnected(edge) ? 'edge disconnected' : 'edge';

    const onclick = async () => {
      await this.toggleEdge(edge);
      $('edges').querySelector(`[data-edge="${edge}"]`)?.focus();
    };
    const attributes = { type: 'button', className, 'aria-label': label, title: label, 'data-edge': edge, onclick };
    return createElement(
      'button',
      { ...attributes, disabled },
      isParallel ? `${neighbor} (${picture.network.edges[edge].name})` : neighbor,
    );
  }

  /** Adjusts a node's entry of b until its entry of x reaches `value`, using the secant method. */
  async moveNode(node, value) {
    if (!this.session || node === null) return;
    this.target = { node, value, retries: 0 };
    await this.runMoves();
  }

  /** Cancels the move in progress, and restores b before any later move starts. */
  async cancelMoves() {
    this.target = null;
    this.isRestorePending = true;
    await this.runMoves();
  }

  /** Sends the updates that `moveNode` and `cancelMoves` have requested, one at a time. */
  async runMoves() {
    if (this.isMoving) return;
    this.isMoving = true;

    const { session, picture, bDeltas, stiffness } = this;
    while ((this.target || this.isRestorePending) && this.session === session) {
      if (this.isRestorePending) {
        this.isRestorePending = false;
        await this.restoreB();
        continue;
      }

      const { target } = this;
      const index = picture.indexOf(target.node);
      const before = session.x[index];
      const previousTotal = bDeltas.get(index) ?? 0;
      this.target = null;

      // Start with a small step. The neighbors move too, so the stiffness is much lower than the diagonal entry.
      const initialStiffness = 1e-4 * Math.abs(picture.diagonal?.[target.node] || this.matrixNorm);
      const estimate = previousTotal + (target.value - before) * (stiffness.get(index) ?? initialStiffness);
      const total = stiffness.has(index) ? Number(estimate.toPrecision(3)) : estimate;
      const step = total - previousTotal;
      if (!Number.isFinite(step) || step === 0) continue;
      if (!(await this.sendUpdate('add', picture.idOf(index), step))) break;

      bDeltas.set(index, total);
      const moved = session.x[index] - before;
      const remaining = target.value - session.x[index];
      if (moved) stiffness.set(index, step / moved);
      const missedTarget = Math.abs(remaining) > 0.005 * (picture.range[1] - picture.range[0]);
      const isSuperseded = this.target || this.isRestorePending;
      if (!isSuperseded && missedTarget && target.retries < 4) this.target = { ...target, retries: target.retries + 1 };
      this.updateLabels();
      this.onEdit({ index, delta: total });
    }

    this.isMoving = false;
    this.render();
  }

  /** Disconnects an edge, or reconnects one that this page has disconnected. */
  async toggleEdge(edge) {
    const { picture, disconnected } = this;
    const reconnect = disconnected.has(edge);
    if (!this.session || !picture.couplings || (!reconnect && picture.isDisconnected(edge))) return;
    const original = disconnected.get(edge) ?? picture.network?.edges[edge].weight ?? picture.couplings[edge];
    const edit = await (picture.network
      ? this.setWeight(edge, reconnect ? original : 0)
      : this.setCouplings(edge, original, reconnect));
    if (!edit) return;
    if (reconnect) disconnected.delete(edge);
    else disconnected.set(edge, original);
    this.stiffness.clear();
    this.onEdit(edit);
    this.render();
  }

  async setWeight(edge, weight) {
    const { network } = this.picture;
    const { name } = network.edges[edge];
    if (!(await this.sendUpdate('setEdge', name, { weight }))) return;
    network.edges[edge].weight = weight;
    return { edge, name, weight };
  }

  /** Removes or restores the `original` off-diagonal entries. The diagonal absorbs them, which preserves the row sums. */
  async setCouplings(edge, original, reconnect) {
    const { picture } = this;
    const ends = picture.edges[edge];
    const couplings = reconnect ? original : [0, 0];
    const diagonal = ends.map((end, i) => {
      const sum = picture.diagonal[end] + (reconnect ? -original[i] : original[i]);
      const magnitude = Math.max(this.maxDiagonal.get(end) ?? 0, Math.abs(picture.diagonal[end]));
      this.maxDiagonal.set(end, magnitude);
      // Once a node has lost all its edges, only rounding error remains on its diagonal.
      return Math.abs(sum) < 1e-13 * magnitude ? 0 : sum;
    });

    const [row, col] = ends.map(end => picture.indexOf(end));
    const entries = [
      [row, col, couplings[0]],
      [col, row, couplings[1]],
      [row, row, diagonal[0]],
      [col, col, diagonal[1]],
    ];
    const column = i => entries.map(entry => entry[i]);
    if (!(await this.sendUpdate('set', { row: column(0), col: column(1) }, column(2)))) return;

    picture.couplings[edge] = couplings;
    for (const [i, end] of ends.entries()) {
      picture.diagonal[end] = diagonal[i];
    }
    return { entries };
  }

  /** Sends an update and returns whether it was applied to the system that is still being edited. */
  async sendUpdate(change, index, value) {
    const { session, bDeltas } = this;
    try {
      await session.update(change, index, value);
      return this.bDeltas === bDeltas;
    } catch (error) {
      this.onEdit({ error });
      return false;
    }
  }

  /** Waits until the updates that move a node have been solved and recorded. */
  async finishMove() {
    while (this.isMoving) await new Promise(requestAnimationFrame);
  }

  async undo() {
    await this.finishMove();
    for (const edge of [...this.disconnected.keys()]) await this.toggleEdge(edge);
    await this.restoreB();
  }

  /** Subtracts everything that this page has added to b. */
  async restoreB() {
    const deltas = [...this.bDeltas];
    const indices = deltas.map(([index]) => this.picture.idOf(index));
    const values = deltas.map(([, delta]) => -delta);
    if (deltas.length && !(await this.sendUpdate('add', indices, values))) return;
    this.bDeltas.clear();
    this.updateLabels();
    this.onEdit({});
    this.render();
  }

  /** Labels each edited node with the total added to its entry of b. */
  updateLabels() {
    const { picture } = this;
    const label = delta =>
      `${delta > 0 ? '+' : '−'}${picture.network?.formatFlow(delta) ?? formatNumber(Math.abs(delta), 2)}`;
    const visible = [...this.bDeltas].filter(
      ([index, delta]) => Math.abs(delta) > 1e-9 && picture.nodeOf(index) !== undefined,
    );
    picture.labels = new Map(visible.map(([index, delta]) => [picture.nodeOf(index), label(delta)]));
  }
}
