// The causes of an alarm: the changes that have led to it, ranked by their contributions to its output.

import { $ } from '../common/dom.js';
import { createNote, renderTable } from '../common/elements.js';
import { countOf, formatLimits, formatNumber, formatVersion, toSentence } from '../common/format.js';
import { describeChange } from './alarms.js';

/** @typedef {import('../../clients/javascript/src/wire.js').Alarm} Alarm */
/** @typedef {import('../../clients/javascript/src/wire.js').Cause} Cause */
/** @typedef {import('../../clients/javascript/src/wire.js').CausesResponse} CausesResponse */

const KINDS = { input: 'input', b: 'entry of b', edge: 'weight of the edge', entry: 'entry of A' };

/** @param {number} number */
const formatSigned = number => `${number > 0 ? '+' : ''}${formatNumber(number, 4)}`;

/** @param {Cause} cause */
const causeRow = ({ kind, name, before, after, contribution, source, key_name: key }) => ({
  Cause: [name, ' ', createNote(KINDS[kind])],
  Source: [source, key && `key ${key}`].filter(Boolean).join(', '),
  Before: formatNumber(before, 4),
  After: formatNumber(after, 4),
  Contribution: formatSigned(contribution),
});

/** @param {CausesResponse} response */
function summarize({ before, after, causes, omitted, omitted_contribution: rest }) {
  const { name } = after.output;
  const earlier = `version ${formatVersion(before.system_version)}`;
  if (before.system_version === after.system_version) return 'This is the first version, so no update has caused it.';
  if (before.output.value === null || after.output.value === null)
    return `${name} is undetermined in this version or in ${earlier}, so there are no contributions.`;

  const [from, to] = [before, after].map(({ output }) => formatNumber(output.value, 4));
  const sentences = [
    `${name} was ${from} in ${earlier}, and is ${to} in this one.`,
    !causes.length && 'No change of the system has contributed to it.',
    omitted && `Not listed: ${countOf(omitted, 'smaller cause')}, with ${formatSigned(rest)} in total.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

/**
 * Explains an alarm that is not a change of an output's state.
 * @param {Alarm} alarm
 */
function explainOtherKind({ kind, detail, source, min, max, previous_min, previous_max }) {
  const update = source ? `An update from ${source}` : 'An update';
  if (kind === 'no_solution') return toSentence(detail ?? 'this version has no solution');
  if (kind === 'solved') return `${update} has made the system solvable again.`;
  return `${update} has set the limits: ${formatLimits(min, max)}. Before: ${formatLimits(previous_min, previous_max)}.`;
}

/**
 * @param {string} note
 * @param {Cause[]} causes
 */
function render(note, causes = []) {
  $('cause-note').textContent = note;
  renderTable('cause-table', ['Cause', 'Source'], ['Before', 'After', 'Contribution'], causes.map(causeRow));
}

/**
 * Shows an alarm with what it says itself, or hides the section without one.
 * @param {Alarm} [alarm]
 */
export function showAlarm(alarm) {
  $('causes').hidden = !alarm;
  if (!alarm) return;

  const change = [alarm.output, describeChange(alarm)[0].toLowerCase()].filter(Boolean).join(' ');
  $('causes-title').textContent = `Alarm #${alarm.id}: ${change}`;
  const values = `Value: ${formatNumber(alarm.value, 4)}. Limits: ${formatLimits(alarm.min, alarm.max)}.`;
  render(alarm.state ? values : explainOtherKind(alarm));
}

/**
 * Adds the causes to the alarm that is shown, or the reason why it has none.
 * @param {Alarm} alarm
 * @param {import('./past_state.js').Read} read
 * @param {AbortSignal} signal
 */
export async function loadCauses(alarm, read, signal) {
  if (!alarm.state) return;
  try {
    /** @type {CausesResponse} */
    const response = await read('causes', { alarm: alarm.id });
    render(summarize(response), response.causes);
  } catch (error) {
    if (!signal.aborted) render(`The causes are not available. ${toSentence(error.message)}`);
  }
}
