// Formats numbers and server messages for display.

export const superscript = number => String(number).replace(/./g, digit => '⁻⁰¹²³⁴⁵⁶⁷⁸⁹'['-0123456789'.indexOf(digit)]);

/** Rounds to `digits` significant digits. Very small and very large numbers use scientific notation. */
export function formatNumber(number, digits = 3) {
  if (!Number.isFinite(number)) return '–';
  const magnitude = Math.abs(number);
  if (number === 0 || (magnitude >= 1e-3 && magnitude < 1e6)) {
    return Number(number.toPrecision(digits)).toLocaleString('en', { maximumSignificantDigits: digits });
  }
  const [mantissa, exponent] = number.toExponential(digits - 1).split('e');
  return `${Number(mantissa)}×10${superscript(Number(exponent))}`;
}

/** Formats an upper bound with one significant digit, rounding up so that the result is still a bound. */
export function formatBound(number) {
  if (!(number > 0)) return formatNumber(number);
  const exponent = Math.floor(Math.log10(number));
  const digit = Math.ceil(number / 10 ** exponent);
  return formatNumber(digit * 10 ** exponent, 1);
}

export const formatPercent = fraction => `${formatCount(Math.round(100 * fraction))} %`;

export const formatDuration = ms => (ms < 1000 ? `${formatNumber(ms, 2)} ms` : `${formatNumber(ms / 1000, 2)} s`);

export const formatTime = timestamp =>
  new Date(timestamp).toLocaleString('en', { dateStyle: 'medium', timeStyle: 'short', hourCycle: 'h23' });

export const formatExactTime = timestamp =>
  new Date(timestamp).toLocaleString('en', { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });

/** Formats the limits of an output, either of which may be undefined. */
export function formatLimits(min, max) {
  const [low, high] = [min, max].map(limit => formatNumber(limit, 4));
  if (min === undefined) return max === undefined ? 'none' : `≤ ${high}`;
  if (max === undefined) return `≥ ${low}`;
  return min === -max ? `±${high}` : `${low} to ${high}`;
}

/** Shortens a session's name if it is a UUID. */
export const formatName = name => name.replace(/^([\da-f]{8})(-[\da-f]{4}){3}-[\da-f]{12}$/, '$1…');

export const formatCount = number => number.toLocaleString('en');

/** Adds the initial capital and the final period, which server messages lack. */
export const toSentence = text => `${text[0].toUpperCase()}${text.slice(1)}.`;

export const countOf = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;

export function formatBytes(bytes) {
  const exponent = [4, 3, 2, 1].find(exponent => bytes >= 1024 ** exponent) ?? 0;
  return `${formatNumber(bytes / 1024 ** exponent)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][exponent]}`;
}

const PERIOD_UNITS = [
  { unit: 'day', unitMs: 86_400_000 },
  { unit: 'hour', unitMs: 3_600_000 },
  { unit: 'minute', unitMs: 60_000 },
];

/** Formats a long duration in the largest unit that it contains twice. */
export function formatPeriod(ms) {
  for (const { unit, unitMs } of PERIOD_UNITS) {
    if (ms >= 2 * unitMs) return countOf(Math.floor(ms / unitMs), unit);
  }
  return countOf(Math.floor(ms / 1000), 'second');
}

const VERSIONS_PER_EPOCH = 1e10;

/** Formats a system version. Each restore or takeover begins an epoch, whose versions count from 0 again. */
export function formatVersion(version) {
  const epoch = Math.floor(version / VERSIONS_PER_EPOCH);
  const count = formatCount(version % VERSIONS_PER_EPOCH);
  return epoch ? `${count} of epoch ${epoch}` : count;
}

/** Formats a timestamp as a time of day, with the date unless it is today. */
export function formatClock(timestamp) {
  const date = new Date(timestamp);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString('en', { hourCycle: 'h23' }) : formatTime(timestamp);
}
