// The latest alarms of a session, as a local copy that is brought up to date on request.

import { fetchWithCredentials } from '../common/access.js';

/** @typedef {import('../../clients/javascript/src/wire.js').Alarm} Alarm */

const MAX_ALARMS = 50;

export class AlarmLog {
  /**
   * The newest is first.
   * @type {Alarm[]}
   */
  alarms = [];
  #sessionId;

  /** @param {string} sessionId */
  constructor(sessionId) {
    this.#sessionId = sessionId;
  }

  /** The ID of the newest alarm. IDs have no gaps, so it is also the number of all alarms. */
  get lastId() {
    return this.alarms[0]?.id ?? 0;
  }

  /**
   * Loads the new alarms. If there are more than it retains, it skips to the newest.
   * @param {AbortSignal} signal
   */
  async refresh(signal) {
    let page = await this.#readAfter(this.lastId, signal);
    if (page.last_id - this.lastId > MAX_ALARMS) page = await this.#readAfter(page.last_id - MAX_ALARMS, signal);
    this.alarms = [...page.alarms.toReversed(), ...this.alarms].slice(0, MAX_ALARMS);
  }

  /**
   * Does not wait for an alarm, because that would occupy one of the browser's six connections to the server.
   * @param {number} id
   * @param {AbortSignal} signal
   * @returns {Promise<import('../../clients/javascript/src/wire.js').AlarmsResponse>}
   */
  async #readAfter(id, signal) {
    const path = `api/v1/sessions/${this.#sessionId}/alarms?after=${id}&limit=${MAX_ALARMS}&wait_ms=0`;
    const response = await fetchWithCredentials(path, { signal });
    if (!response.ok) throw new Error(`HTTP status ${response.status}`);
    return response.json();
  }
}
