// A session's recent events. Its status has those that are still in effect, and its stream adds the others.

import { $ } from '../common/dom.js';
import { createEvent, updateChildren } from '../common/elements.js';
import { countOf } from '../common/format.js';

const MAX_EVENTS = 7;

const AGENT_EVENTS = {
  active: ['joined', ''],
  left: ['left', ''],
  expired: ['fell silent and expired', 'warning'],
  removed: ['was removed by an administrator', 'warning'],
};

const words = name => name.replaceAll('_', ' ');

/** The text and the severity of each type of frame that is an event. */
const FRAME_EVENTS = {
  correction: ({ action, cause }) => [
    `Corrected the solve (${words(action)}) after ${words(cause.kind)} drift`,
    'warning',
  ],
  method_changed: ({ from, to }) => [`Switched from ${from} to ${to}`],
  system_replaced: ({ unknowns }) => [`The system was replaced by one with ${countOf(unknowns, 'unknown')}`],
  verification_result: ({ faults }) =>
    Number.isInteger(faults.first_row) && [`A verification found row ${faults.first_row} faulty`, 'error'],
  error: ({ problem }) => [problem.title, 'error'],
};

export const ownerOf = status => status.swarm_nodes?.find(node => node.role === 'owner');

function statusEvents(status) {
  const events = [{ timestamp: status.opened_at, text: 'The session was opened' }];
  for (const { node_id, state, since } of status.agents ?? []) {
    const [verb, severity] = AGENT_EVENTS[state];
    events.push({ timestamp: since, text: `${node_id} ${verb}`, severity });
  }

  if (status.takeover) {
    const { from = 'another node', timestamp } = status.takeover;
    events.push({ timestamp, text: `${ownerOf(status).name} took over from ${from}`, severity: 'warning' });
  }
  return events;
}

export class EventList {
  #events = [];

  addStatus(status) {
    this.#add(statusEvents(status));
  }

  /** Returns whether the frame is an event. */
  addFrame(frame) {
    const [text, severity] = FRAME_EVENTS[frame.type]?.(frame) || [];
    if (text) this.#add([{ timestamp: frame.timestamp, text, severity }]);
    return Boolean(text);
  }

  #add(events) {
    const distinct = new Map([...this.#events, ...events].map(event => [`${event.timestamp} ${event.text}`, event]));
    const newestFirst = [...distinct.values()].sort((a, b) => new Date(b.timestamp) - new Date(a.timestamp));
    this.#events = newestFirst.slice(0, MAX_EVENTS);
    updateChildren($('event-list'), this.#events.map(createEvent));
  }
}
