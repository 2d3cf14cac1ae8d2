// The helpers of the report's scripts, which are concatenated into one. All times are in microseconds.

const $ = id => document.getElementById(id);
const EMPTY_REPORT = $('report').innerHTML;

/** Creates an HTML element. Children are nodes or text, and never markup. */
function element(tag, attributes, ...children) {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children.filter(Boolean));
  return node;
}

const escapeMarkup = text => String(text).replace(/[&<>"]/g, letter => `&#${letter.charCodeAt(0)};`);
const svgText = (x, y, text, attributes = '') => `<text x="${x}" y="${y}" ${attributes}>${escapeMarkup(text)}</text>`;
const svgLine = (className, x1, y1, x2, y2) =>
  `<line class="${className}" x1="${x1}" y1="${y1}" x2="${x2}" y2="${y2}"/>`;
const svgImage = (label, width, height, parts) =>
  `<svg role="img" aria-label="${escapeMarkup(label)}" width="${width}" height="${height}">${parts.join('')}</svg>`;

/** Fills a legend. Each entry is the markup of a symbol around the origin, and its meaning. */
function renderLegend(id, entries) {
  $(id).innerHTML = entries
    .map(
      ([symbol, text]) =>
        `<li><svg aria-hidden="true" width="14" height="14" viewBox="-7 -7 14 14">${symbol}</svg>${escapeMarkup(text)}</li>`,
    )
    .join('');
}

/** Returns the number of `items` up to and including `time`. They are ordered by `at`. */
function countUntil(items, time) {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].at <= time) low = middle + 1;
    else high = middle;
  }
  return low;
}

const latest = (items, time) => items[countUntil(items, time) - 1];

/** Names for the faults whose identifiers do not read well as words. */
const FAULT_NAMES = {
  cut: 'network partition',
  one_way_cut: 'one-way network partition',
  partition: 'client partition',
  one_way_partition: 'one-way client partition',
  store_down: 'store outage',
  store_slow: 'slow store',
  store_full: 'full store',
  queue_full: 'full queue',
  store_hangs: 'silent store connection',
  lease_down: 'lease outage',
  store_fails_over: 'store failover',
  primary_fails: 'failure of the primary',
  replicas_stall: 'stalled replication',
  store_loses_all: 'loss of all stored data',
};
const nameFault = kind => FAULT_NAMES[kind] ?? kind.replaceAll('_', ' ');

const plural = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;
const seriesColor = index => `var(--series-${Math.min(index, 5)})`;
const seriesSymbol = index => `<rect x="-6" y="-4" width="12" height="8" rx="2" fill="${seriesColor(index)}"/>`;

function formatTime(time, digits = 3) {
  const [scale, unit] =
    time >= 1e6 ? [1e6, 's'] : time >= 1e3 ? [1e3, 'ms'] : time >= 1 || !time ? [1, 'µs'] : [1e-3, 'ns'];
  return `${+(time / scale).toPrecision(digits)} ${unit}`;
}

/** Returns at most about `count` round numbers between `from` and `to`. */
function ticks(from, to, count) {
  const least = (to - from) / count || 1;
  const magnitude = 10 ** Math.floor(Math.log10(least));
  const step = [1, 2, 5, 10].map(factor => factor * magnitude).find(step => step >= least);
  const first = Math.ceil(from / step);
  return Array.from({ length: Math.floor(to / step) - first + 1 }, (_, index) => (first + index) * step);
}

/** Returns gridlines and labels for a horizontal axis of time. `labelY` is the baseline of the labels. */
function timeAxis(from, to, toX, width, top, bottom, labelY) {
  return ticks(from, to, Math.max(2, width / 90)).flatMap(time => {
    const x = toX(time);
    const anchor = x < 25 ? 'start' : x > width - 25 ? 'end' : 'middle';
    return [svgLine('gridline', x, top, x, bottom), svgText(x, labelY, formatTime(time, 7), `text-anchor="${anchor}"`)];
  });
}
