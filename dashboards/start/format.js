'use strict';
// Formats numbers and server messages for display.

const superscript = number => String(number).replace(/./g, digit => '⁻⁰¹²³⁴⁵⁶⁷⁸⁹'['-0123456789'.indexOf(digit)]);

/** Rounds to `digits` significant digits. Very small and very large numbers use scientific notation. */
function formatNumber(number, digits = 3) {
  if (!Number.isFinite(number)) return '–';
  const magnitude = Math.abs(number);
  if (number === 0 || (magnitude >= 1e-3 && magnitude < 1e6)) {
    return Number(number.toPrecision(digits)).toLocaleString('en', { maximumSignificantDigits: digits });
  }
  const [mantissa, exponent] = number.toExponential(digits - 1).split('e');
  return `${Number(mantissa)}×10${superscript(Number(exponent))}`;
}

/** Formats an upper bound with one significant digit, rounding up so that the result is still a bound. */
function formatBound(number) {
  if (!(number > 0)) return formatNumber(number);
  const exponent = Math.floor(Math.log10(number)),
    digit = Math.ceil(number / 10 ** exponent);
  return formatNumber(digit * 10 ** exponent, 1);
}

const formatPercent = fraction => `${formatCount(Math.round(100 * fraction))} %`;

const formatDuration = ms => (ms < 1000 ? `${formatNumber(ms, 2)} ms` : `${formatNumber(ms / 1000, 2)} s`);

const formatTime = timestamp =>
  new Date(timestamp).toLocaleString('en', { dateStyle: 'medium', timeStyle: 'short', hourCycle: 'h23' });

/** Shortens a session's name if it is a UUID. */
const formatName = name => name.replace(/^([\da-f]{8})(-[\da-f]{4}){3}-[\da-f]{12}$/, '$1…');

const formatCount = number => number.toLocaleString('en');

/** Adds the initial capital and the final period, which server messages lack. */
const toSentence = text => `${text[0].toUpperCase()}${text.slice(1)}.`;
