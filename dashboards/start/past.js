// The dialog that shows a past version of a session. It has its own picture, so the present continues behind it.

import { access, apiFetch } from '../common/access.js';
import { $ } from '../common/dom.js';
import { formatExactTime, formatPeriod, formatVersion, toSentence } from '../common/format.js';
import { loadCauses, showAlarm } from './causes.js';
import { loadPastState, structureOf } from './past_state.js';
import { renderPastTables } from './past_tables.js';
import { Picture } from './picture.js';

/** @typedef {import('../../clients/javascript/src/wire.js').Alarm} Alarm */
/** @typedef {import('./past_state.js').PastState} PastState */

/** A picture with more nodes has no room for their names. */
const MAX_NAMED_NODES = 20;

/**
 * Formats a time as the value of a `datetime-local` field.
 * @param {Date} date
 */
const toFieldValue = date => new Date(date - 60_000 * date.getTimezoneOffset()).toISOString().slice(0, 19);

/**
 * Returns the end of the second in a `datetime-local` field, so that the state includes an alarm that is listed with
 * that second. For the current second it returns the present, because the server rejects a time in the future.
 * @param {string} value
 */
function fromFieldValue(value) {
  const start = Date.parse(value);
  return new Date(Math.max(start, Math.min(start + 999, Date.now()))).toISOString();
}

export class PastDialog {
  picture = new Picture($('past-picture'), $('past-legend'));
  /** The latest status of the session. */
  #status;
  /** The `layout` and the `labels` of the present. */
  #present = {};
  /** @type {PastState | undefined} */
  #state;
  #controller;

  constructor() {
    $('open-past').addEventListener('click', () => this.#open({ version: this.#status.system_version }));
    $('close-past').addEventListener('click', () => $('past').close());
    $('past').addEventListener('close', () => {
      // The event is queued, so the dialog may have been opened again.
      if (!this.isOpen) this.#controller.abort();
    });
    $('past-time-form').addEventListener('submit', event => {
      event.preventDefault();
      this.#show({ time: fromFieldValue($('past-time').value) });
    });
    $('past-version-form').addEventListener('submit', event => {
      event.preventDefault();
      this.#show({ version: $('past-version').valueAsNumber });
    });
    $('past-search').addEventListener('input', () => renderPastTables(this.#state));
  }

  get isOpen() {
    return $('past').open;
  }

  /** Closes the dialog, and forgets the session. */
  reset() {
    $('past').close();
    this.#present = {};
  }

  /**
   * Offers the past if the session has a history, which it can get or lose at any time.
   * @param {import('../../clients/javascript/src/wire.js').SessionStatus} status
   */
  setStatus(status) {
    this.#status = status;
    $('past-offer').hidden = !status.history || Boolean(access.link);
    if (status.history) $('past-period').textContent = `History of up to ${formatPeriod(status.history.duration_ms)}`;
  }

  /**
   * Takes the positions of the nodes from the present.
   * @param {import('./past_state.js').Layout} layout
   * @param {string[]} [labels]
   */
  setLayout(layout, labels) {
    this.#present = { layout, labels };
  }

  /** @param {Alarm} alarm */
  openAlarm(alarm) {
    this.#open({ version: alarm.system_version, time: alarm.time, alarm });
  }

  /** @param {{ version: number, time?: string, alarm?: Alarm }} point */
  #open(point) {
    $('past-time').value = toFieldValue(new Date(point.time ?? Date.now()));
    $('past-version').value = point.version;
    $('past-search').value = '';
    $('past').showModal();
    this.#show(point);
  }

  /**
   * Shows a version, or else the state at a time, in place of whatever is shown or loading.
   * @param {{ version?: number, time?: string, alarm?: Alarm }} point
   */
  async #show({ version, time, alarm }) {
    this.#controller?.abort();
    this.#controller = new AbortController();
    const { signal } = this.#controller;
    const { history, internal_id: id } = this.#status;
    const read = async (resource, query) =>
      (await apiFetch(`api/v1/sessions/${id}/${resource}?${new URLSearchParams(query)}`, { signal })).json();

    this.#setTitle(version, time);
    this.#setMessage(history ? 'Loading…' : '');
    $('past-state').hidden = true;
    $('past-controls').hidden = !history;
    $('no-history').hidden = Boolean(history);
    showAlarm(alarm);
    if (!history) return;

    try {
      if (alarm) await loadCauses(alarm, read, signal);
      this.#render(await loadPastState(version ?? time, read), time);
    } catch (error) {
      if (!signal.aborted) this.#setMessage(`This state is not available. ${toSentence(error.message)}`, 'error');
    }
  }

  /**
   * @param {number} [version]
   * @param {string} [time]
   */
  #setTitle(version, time) {
    const parts = [version !== undefined && `version ${formatVersion(version)}`, time && formatExactTime(time)];
    $('past-title').textContent = `The past: ${parts.filter(Boolean).join(', ')}`;
  }

  #setMessage(text, className = '') {
    Object.assign($('past-message'), { textContent: text, className });
  }

  /**
   * @param {PastState} state
   * @param {string} [time]
   */
  #render(state, time) {
    const { settled, unsolvable_reason: reason } = state.solution;
    this.#state = state;
    this.#setTitle(state.version, time);
    if (settled) this.#setMessage('');
    else this.#setMessage(`This version has no solution. ${reason ? toSentence(reason) : ''}`, 'error');
    $('past-version').value = state.version;
    $('past-state').hidden = false;
    renderPastTables(state);
    this.#draw(state);
  }

  /** @param {PastState} state */
  #draw(state) {
    const { picture } = this;
    const { x, labels, settled } = state.solution;
    const { layout, network } = structureOf(state, this.#present);
    picture.quantity = settled ? 'x' : 'Last iterate';
    picture.setStructure(layout, network);
    picture.flows = network?.edges.map((_, edge) => state.outputs[edge].value ?? NaN);
    if (labels?.length <= MAX_NAMED_NODES && !picture.indices) picture.labels = new Map(labels.entries());
    picture.setSolution(x);
  }
}
