// The axes of the picture.

import { formatCount, formatNumber } from '../common/format.js';

const FONT = '11px system-ui, sans-serif';
const TICK_PX = 4;

/** The space that the labels of a vertical axis need on its left, and those of a horizontal one below it. */
export const AXIS_WIDTH_PX = 62;
export const AXIS_HEIGHT_PX = 36;

/** Returns the multiples of a round step between `from` and `to`, at most about `count` of them. */
function roundTicks(from, to, count, minStep = 0) {
  const least = Math.max((to - from) / count, minStep);
  const magnitude = 10 ** Math.floor(Math.log10(least));
  const step = [1, 2, 5, 10].map(factor => factor * magnitude).find(candidate => candidate >= least);
  if (!step) return [from];

  const first = Math.ceil(from / step);
  const length = Math.min(Math.floor(to / step) - first + 1, count + 1);
  return Array.from({ length }, (_, index) => (first + index) * step + 0);
}

function strokeLine(context, from, to) {
  context.beginPath();
  context.moveTo(...from);
  context.lineTo(...to);
  context.stroke();
}

function useAxisStyle(context, color) {
  Object.assign(context, { font: FONT, fillStyle: color, strokeStyle: color, lineWidth: 1 });
}

/** Draws an axis for the values in `range` that rises by `height` from `[left, bottom]`. */
export function paintValueAxis(context, color, { title, range: [low, high], origin: [left, bottom], height }) {
  useAxisStyle(context, color);
  strokeLine(context, [left, bottom], [left, bottom - height]);

  context.textAlign = 'right';
  // Close values need more digits to differ.
  const digits = Math.min(6, 2 + Math.ceil(Math.log10(Math.max(-low, high) / (high - low))));
  for (const value of roundTicks(low, high, Math.max(4, Math.round(height / 40)))) {
    const top = bottom - (height * (value - low)) / (high - low);
    strokeLine(context, [left - TICK_PX, top], [left, top]);
    context.fillText(formatNumber(value, digits), left - 2 * TICK_PX, top + 4);
  }

  context.textAlign = 'center';
  context.fillText(title, left, bottom - height - 10);
}

/** Draws an axis for the indices from 0 to `last` that extends by `width` from `[left, top]`. */
export function paintIndexAxis(context, color, { last, origin: [left, top], width }) {
  useAxisStyle(context, color);
  strokeLine(context, [left, top], [left + width, top]);

  context.textAlign = 'center';
  for (const index of roundTicks(0, last, Math.max(2, Math.round(width / 90)), 1)) {
    const position = left + (width * index) / (last || 1);
    strokeLine(context, [position, top], [position, top + TICK_PX]);
    context.fillText(formatCount(index), position, top + 16);
  }
  context.fillText('Index of the unknown', left + width / 2, top + 31);
}
