// The table of a session's latest alarms.

import { $, createElement } from '../common/dom.js';
import { createNote, createState, renderTable } from '../common/elements.js';
import { countOf, formatClock, formatLimits, formatNumber, formatVersion } from '../common/format.js';
import { AlarmLog } from './alarm_log.js';

/** @typedef {import('../../clients/javascript/src/wire.js').Alarm} Alarm */

const POLL_INTERVAL_MS = 1000;
const RETRY_INTERVAL_MS = 5000;

/** The label and the severity of each state of an output. */
export const LIMIT_STATES = {
  violated: ['Violated', 'error'],
  uncertain: ['Uncertain', 'warning'],
  undetermined: ['Undetermined', 'warning'],
  within: ['Within limits', 'ok'],
};

/** The same for the alarms that report no state. */
const OTHER_KINDS = {
  limit: ['Limits changed', 'muted'],
  no_solution: ['No solution', 'error'],
  solved: ['Solved again', 'ok'],
};

/**
 * Returns the label and the severity of what an alarm reports.
 * @param {Alarm} alarm
 */
export const describeChange = ({ kind, state }) => (state ? LIMIT_STATES[state] : OTHER_KINDS[kind]);

/** @param {Alarm} alarm */
function describeLimits({ kind, output, min, max, previous_min, previous_max }) {
  if (output === undefined) return '';
  return [formatLimits(min, max), createNote(kind === 'limit' && `were ${formatLimits(previous_min, previous_max)}`)];
}

/** @param {Alarm} alarm */
const alarmRow = alarm => ({
  Alarm: createElement(
    'button',
    { type: 'button', 'data-id': alarm.id, 'aria-label': `Open alarm #${alarm.id}`, 'aria-haspopup': 'dialog' },
    `#${alarm.id}`,
  ),
  Time: formatClock(alarm.time),
  Output: alarm.output,
  Change: [
    createState(...describeChange(alarm)),
    createNote(alarm.doubtful_inputs && countOf(alarm.doubtful_inputs, 'doubtful input')),
  ],
  Source: alarm.source,
  Value: alarm.value !== undefined && formatNumber(alarm.value, 4),
  Limits: describeLimits(alarm),
  Version: formatVersion(alarm.system_version),
});

export class AlarmPanel {
  #controller;
  #canHaveAlarms = false;
  /**
   * Those in the table.
   * @type {Alarm[]}
   */
  #shown = [];

  /** @param {(alarm: Alarm) => void} onOpen */
  constructor(onOpen) {
    $('alarm-table').addEventListener('click', ({ target }) => {
      const alarm = this.#shown.find(({ id }) => String(id) === target.dataset.id);
      if (alarm) onOpen(alarm);
    });
  }

  /**
   * Shows the alarms of a session, and adds new ones until `stop`.
   * @param {{ id: string, isConnected: boolean }} session
   */
  async follow(session) {
    this.stop();
    this.#controller = new AbortController();
    const { signal } = this.#controller;
    const log = new AlarmLog(session.id);

    while (!signal.aborted) {
      let hasFailed = false;
      // The stream is closed in a hidden tab, and while the server is unreachable or rejects the key.
      if (session.isConnected && this.#canHaveAlarms) {
        await log.refresh(signal).catch(() => (hasFailed = true));
        // A dialog returns the focus to the button that has opened it, which must still exist then.
        if (!signal.aborted && !$('past').open) this.#render(log, hasFailed);
      }
      await new Promise(resolve => setTimeout(resolve, hasFailed ? RETRY_INTERVAL_MS : POLL_INTERVAL_MS));
    }
  }

  /** @param {import('../../clients/javascript/src/wire.js').SessionStatus} status */
  setStatus({ live, network }) {
    // A replacement can remove all outputs, which raises alarms too.
    this.#canHaveAlarms = live && Boolean(network?.edges || network?.outputs || this.#shown.length);
  }

  stop() {
    this.#controller?.abort();
    this.#shown = [];
    $('alarms').hidden = true;
  }

  /**
   * @param {AlarmLog} log
   * @param {boolean} isStale
   */
  #render({ alarms, lastId }, isStale) {
    this.#shown = alarms;
    $('alarms').hidden = !alarms.length;

    const count = countOf(lastId, 'alarm');
    const sentences = [
      lastId > alarms.length ? `The latest ${alarms.length} of ${count}.` : `${count}.`,
      isStale ? 'The list could not be refreshed.' : 'Open one to see its causes.',
    ];
    $('alarm-note').textContent = sentences.join(' ');

    // A new alarm moves the others down, which replaces their buttons.
    const focusedId = $('alarm-table').querySelector('button:focus')?.dataset.id;
    const textColumns = ['Alarm', 'Time', 'Output', 'Change', 'Source'];
    renderTable('alarm-table', textColumns, ['Value', 'Limits', 'Version'], alarms.map(alarmRow));
    if (!focusedId) return;
    const button = $('alarm-table').querySelector(`[data-id="${focusedId}"]`);
    (button ?? $('alarm-list')).focus({ preventScroll: true });
  }
}
