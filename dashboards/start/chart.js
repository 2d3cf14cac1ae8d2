// Plots the residual norm and the error bound: by iteration during the initial solve, then over the last minute.

import { prefersReducedMotion } from '../common/dom.js';
import { formatCount, formatDuration, superscript } from '../common/format.js';

/** Maximum length of the time axis. */
const MAX_WINDOW_MS = 60_000;

/** Above this many points, every second point is dropped. */
const MAX_CHART_POINTS = 4000;

const isPlottable = value => value > 0 && value < Infinity;

export class Chart {
  constructor(canvas) {
    this.canvas = canvas;
    this.reset();
    new ResizeObserver(() => this.requestPaint()).observe(canvas);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.requestPaint());
    setInterval(() => {
      if (!document.hidden && !prefersReducedMotion() && !this.isInitialSolve()) this.requestPaint();
    }, 1000);
  }

  reset() {
    this.points = [];
    this.requestPaint();
  }

  /** Adds a point at the current time. `bound` is undefined for a point of the initial solve. */
  add(iteration, residual, bound) {
    this.points.push({ time: performance.now(), iteration, residual, bound });
    if (this.points.length > MAX_CHART_POINTS) this.points = this.points.filter((_, i) => i % 2);
    this.requestPaint();
  }

  /** Returns whether all points come from the initial solve. */
  isInitialSolve() {
    return this.points.every(point => point.bound === undefined);
  }

  requestPaint() {
    this.pendingPaint ??= requestAnimationFrame(() => {
      this.pendingPaint = null;
      this.paint();
    });
  }

  paint() {
    const { canvas } = this;
    const { clientWidth: width, clientHeight: height } = canvas;
    const scale = devicePixelRatio || 1;
    const context = canvas.getContext('2d');
    const style = getComputedStyle(document.documentElement);
    canvas.width = width * scale;
    canvas.height = height * scale;
    context.scale(scale, scale);
    context.font = '11px system-ui, sans-serif';

    const byIteration = this.isInitialSolve();
    const now = performance.now();
    const points = this.points.filter(point => byIteration || point.bound !== undefined);
    const recent = points.filter((_, i) => byIteration || now - (points[i + 1]?.time ?? now) < MAX_WINDOW_MS);
    const windowMs = Math.min(MAX_WINDOW_MS, Math.max(1, now - recent[0]?.time));
    const exponents = recent
      .flatMap(point => [point.residual, point.bound])
      .filter(isPlottable)
      .map(Math.log10);
    if (!exponents.length) return;

    const low = Math.floor(Math.min(...exponents)) - 1;
    const high = Math.max(Math.ceil(Math.max(...exponents)) + 1, low + 4);
    const top = 26;
    const bottom = height - 20;
    const left = 38;
    const right = width - 4;
    const lastIteration = recent.at(-1).iteration || 1;
    const toX = point =>
      byIteration
        ? left + (point.iteration / lastIteration) * (right - left)
        : Math.max(left, right - ((now - point.time) / windowMs) * (right - left));
    const toY = value => bottom - ((Math.log10(Math.max(value, 10 ** low)) - low) / (high - low)) * (bottom - top);

    context.fillStyle = style.getPropertyValue('--muted');
    context.strokeStyle = style.getPropertyValue('--border');
    context.textAlign = 'right';
    const step = Math.ceil((high - low) / 4);
    for (let exponent = Math.ceil(low / step) * step; exponent <= high; exponent += step) {
      const y = Math.round(toY(10 ** exponent)) + 0.5;
      context.fillText(`10${superscript(exponent)}`, left - 6, y + 4);
      context.beginPath();
      context.moveTo(left, y);
      context.lineTo(right, y);
      context.stroke();
    }

    context.strokeStyle = context.fillStyle;
    context.beginPath();
    context.moveTo(left + 0.5, top);
    context.lineTo(left + 0.5, bottom + 0.5);
    context.lineTo(right, bottom + 0.5);
    context.stroke();
    context.fillText(byIteration ? `${formatCount(lastIteration)} iterations` : 'now', right, height - 4);
    context.textAlign = 'left';
    context.fillText(byIteration ? '0' : `${formatDuration(windowMs)} ago`, left, height - 4);

    let legendX = left;
    for (const [series, label, color] of [
      ['residual', 'Residual', '--accent'],
      ['bound', 'Error bound', '--text'],
    ]) {
      const plotted = recent.filter(point => isPlottable(point[series]));
      if (!plotted.length) continue;
      const seriesColor = style.getPropertyValue(color);
      context.strokeStyle = seriesColor;
      context.fillStyle = seriesColor;
      context.lineWidth = 1.75;
      context.beginPath();
      for (const [i, point] of plotted.entries()) {
        // Over time the curve is a step function: each value holds until the next one.
        if (i && !byIteration) context.lineTo(toX(point), toY(plotted[i - 1][series]));
        context.lineTo(toX(point), toY(point[series]));
      }
      if (!byIteration) context.lineTo(right, toY(plotted.at(-1)[series]));
      context.stroke();
      context.fillText(label, legendX, 12);
      legendX += context.measureText(label).width + 14;
    }
  }
}
