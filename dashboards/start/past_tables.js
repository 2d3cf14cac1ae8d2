// The tables of the outputs and the inputs of a past version.

import { $ } from '../common/dom.js';
import { createState, renderTable } from '../common/elements.js';
import { formatClock, formatCount, formatLimits, formatNumber } from '../common/format.js';
import { LIMIT_STATES } from './alarms.js';
import { INPUT_STATES } from './doubtful_inputs.js';

/** @typedef {import('../../clients/javascript/src/wire.js').InputStatus} InputStatus */
/** @typedef {import('../../clients/javascript/src/wire.js').OutputValue} OutputValue */
/** @typedef {import('./past_state.js').PastState} PastState */

const MAX_ROWS = 10;

/** @param {OutputValue} output */
function outputRow({ name, state, value, min, max }) {
  const hasLimits = min !== undefined || max !== undefined;
  return {
    Output: name,
    State: (hasLimits || state !== 'within') && createState(...LIMIT_STATES[state]),
    Value: formatNumber(value, 4),
    Limits: hasLimits && formatLimits(min, max),
  };
}

/** @param {Partial<InputStatus>} input */
const inputRow = ({ name, state, value, time }) => ({
  Input: name,
  State: INPUT_STATES[state] && createState(...INPUT_STATES[state]),
  Value: formatNumber(value, 4),
  Time: time && formatClock(time),
});

/** @param {PastState} state */
function sortedOutputs({ outputs }) {
  const urgency = ({ state }) => Object.keys(LIMIT_STATES).indexOf(state);
  return outputs.toSorted((a, b) => urgency(a) - urgency(b) || (b.loading ?? 0) - (a.loading ?? 0));
}

/**
 * Returns the inputs, the latest first. For a system without any, it returns the nonzero entries of b.
 * @param {PastState} state
 */
function sortedInputs({ inputs, system }) {
  const timeOf = ({ time }) => Date.parse(time) || 0;
  if (inputs.length || !system) return inputs.toSorted((a, b) => timeOf(b) - timeOf(a));

  const entries = system.vector.map((value, index) => ({ name: `b[${system.labels?.[index] || index}]`, value }));
  return entries.filter(({ value }) => value !== 0).sort((a, b) => Math.abs(b.value) - Math.abs(a.value));
}

/**
 * Returns the first `items` whose names contain the search text, and says so in the section with this `id`.
 * @template {{ name: string }} Item
 * @param {string} id
 * @param {Item[]} items
 */
function select(id, items) {
  const text = $('past-search').value.trim().toLowerCase();
  const shown = items.filter(({ name }) => name.toLowerCase().includes(text)).slice(0, MAX_ROWS);
  $(id).hidden = !items.length;
  $(`${id}-note`).textContent = shown.length < items.length ? `${shown.length} of ${formatCount(items.length)}` : '';
  return shown;
}

/** @param {PastState} state */
export function renderPastTables(state) {
  const outputs = sortedOutputs(state);
  const inputs = sortedInputs(state);
  $('past-search-field').hidden = Math.max(outputs.length, inputs.length) <= MAX_ROWS && !$('past-search').value;

  const outputRows = select('past-outputs', outputs).map(outputRow);
  renderTable('past-output-table', ['Output', 'State'], ['Value', 'Limits'], outputRows);
  renderTable('past-input-table', ['Input', 'State'], ['Value', 'Time'], select('past-inputs', inputs).map(inputRow));
}
