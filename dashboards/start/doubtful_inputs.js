// The table of a session's inputs whose state is not good.

import { $ } from '../common/dom.js';
import { createNote, createState, renderTable } from '../common/elements.js';
import { countOf, formatClock, formatCount, formatNumber } from '../common/format.js';

const MAX_ROWS = 12;
const MAX_NAMED_REPORTERS = 3;

/** The server sends all doubtful inputs, so a long list is loaded less often: once in this time per input. */
const RELOAD_MS_PER_INPUT = 2;

/** The label and the severity of each state of a doubtful input. */
export const INPUT_STATES = {
  stale: ['Stale', 'warning'],
  no_quorum: ['No quorum', 'warning'],
  unexpected: ['Unexpected', 'warning'],
};

/** @typedef {import('../../clients/javascript/src/wire.js').InputStatus} InputStatus */

/** @param {InputStatus} input */
function describeReporters({ reporters, min_reporters: quorum }) {
  const named = reporters
    .slice(0, MAX_NAMED_REPORTERS)
    .map(({ node_id, value, silent }) => `${node_id}: ${formatNumber(value)}${silent ? ' (silent)' : ''}`);
  if (reporters.length > named.length) named.push(`${formatCount(reporters.length - named.length)} more`);
  return [named.join(', '), createNote(quorum && `needs ${countOf(quorum, 'active agent')}`)];
}

/** @param {InputStatus} input */
const inputRow = input => ({
  Input: input.name,
  State: createState(...INPUT_STATES[input.state]),
  // The holder of a signed link gets no reporters, so an empty list is not shown as "none".
  Reporters: (input.reporters.length || input.min_reporters) && describeReporters(input),
  Value: formatNumber(input.value, 4),
  Time: input.time ? formatClock(input.time) : 'not set yet',
});

export class DoubtfulInputs {
  /** The number in the latest status. */
  count = 0;
  /**
   * The first of them, or `undefined` if they could not be loaded.
   * @type {InputStatus[] | undefined}
   */
  #shown = [];
  #reloadAt = 0;

  /**
   * Loads the list, if the session has any doubtful inputs.
   * @param {{ doubtful_inputs?: number }} status
   * @param {(resource: string) => Promise<any>} read Requests a resource of the session.
   */
  async load({ doubtful_inputs: count = 0 }, read) {
    if (!count) {
      this.#shown = [];
      this.#reloadAt = 0;
    } else if (performance.now() >= this.#reloadAt) {
      const response = await read('/inputs?state=doubtful').catch(() => undefined);
      this.#shown = response?.inputs.slice(0, MAX_ROWS);
      this.#reloadAt = performance.now() + RELOAD_MS_PER_INPUT * count;
    }
  }

  /** @param {{ doubtful_inputs?: number }} status */
  render({ doubtful_inputs: count = 0 }) {
    this.count = count;
    $('doubtful').hidden = !count;

    const sentences = [
      `The solution rests on the last ${count === 1 ? 'value' : 'values'} of ${countOf(count, 'doubtful input')}.`,
      !this.#shown && 'The list could not be loaded.',
      this.#shown && count > MAX_ROWS && `The table shows the first ${MAX_ROWS}.`,
    ];
    $('doubtful-note').textContent = sentences.filter(Boolean).join(' ');
    renderTable(
      'doubtful-table',
      ['Input', 'State', 'Reporters'],
      ['Value', 'Time'],
      (this.#shown ?? []).map(inputRow),
    );
  }
}
