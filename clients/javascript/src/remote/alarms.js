// The alarms of a session, which are read in pages. Their IDs have no gaps, so a page can be requested again anywhere.

import { ServerError } from '../errors.js';
import { decodeAlarm } from '../network.js';
import { endError } from './problems.js';
import { maxWaitMs } from './solution.js';

/** @import { Session } from './session.js' */

/** Returns the ID at which a page ends, given the ID `after` which it was requested. */
export const endOfPage = (after, { missed, alarms }) => after + missed + alarms.length;

/**
 * Returns the pages after an ID, up to the last alarm of this client's updates or a later one.
 * @param {Session} session
 */
export async function readAlarmPages(session, { after, signal }) {
  const pages = [];
  // The end is fixed once, because other clients can raise alarms as fast as these are read.
  let lastId;
  while (lastId === undefined || after < lastId) {
    const query = { after, wait_ms: lastId === undefined ? undefined : 0 };
    const page = await session.request('GET', '/alarms', { query, signal });
    pages.push(page);
    after = endOfPage(after, page);
    if (page.checked_version >= session.version) lastId ??= page.last_id;
    else if (!page.alarms.length) await checkRunning(session, signal);
  }
  return pages;
}

/**
 * Throws if the session has ended. It then responds at once, and will never check its remaining versions.
 * @param {Session} session
 */
function checkRunning(session, signal) {
  const check = ({ end_reason: reason }) => {
    if (reason) throw endError(session.name, reason);
  };
  return session.request('GET', '', { query: { include_agents: 'false' }, signal, check });
}

/**
 * Returns the page after an ID as soon as it has an alarm, or an empty one after some seconds.
 * @param {Session} session
 */
export function pollAlarmPage(session, after, signal) {
  return session.request('GET', '/alarms', { query: { after, wait_ms: maxWaitMs(session) }, signal });
}

/** Returns the alarms of a page, after it has reported a gap before them. */
export async function takeAlarms({ missed, alarms }, onMissed = throwMissed) {
  if (missed) await onMissed(missed);
  return alarms.map(decodeAlarm);
}

/** @param {number} count */
function throwMissed(count) {
  throw new ServerError('alarms-missed', `the session no longer has ${count} of the requested alarms`, {
    hint: 'pass `onMissed` to continue with the remaining alarms, and call `outputs` for the current states',
  });
}
