// The list of the server's sessions, one page at a time. Those that have ended come last.

import { access, apiFetch, isPermitted } from '../common/access.js';
import { $, createElement } from '../common/dom.js';
import { countOf, formatName, formatTime } from '../common/format.js';

const SESSIONS_PER_PAGE = 8;

const sessionList = {
  /** The `after` parameters of the pages from the second one to the displayed one. */
  cursors: [],
  /** The `after` parameter of the next page, if there is one. */
  next: undefined,
  /** The displayed sessions as text. An unchanged list is not rebuilt, so that it keeps the keyboard focus. */
  text: '',
};

/** Calls `open(name)` when the user selects a session or enters its name. `reportErrors` runs the list's requests. */
export function initSessionList(open, reportErrors) {
  Object.assign(sessionList, { open, reportErrors });
  $('open-form').addEventListener('submit', event => {
    event.preventDefault();
    open($('open-name').value.trim());
  });
  const turnPage = cursors => {
    sessionList.cursors = cursors;
    reportErrors(refreshSessionList);
  };
  $('previous-page').addEventListener('click', () => turnPage(sessionList.cursors.slice(0, -1)));
  $('next-page').addEventListener('click', () => turnPage([...new Set([...sessionList.cursors, sessionList.next])]));
}

export async function refreshSessionList() {
  if (access.link || !isPermitted('read')) return;
  const { cursors } = sessionList;
  const query = new URLSearchParams({ limit: SESSIONS_PER_PAGE });
  if (cursors.length) query.set('after', cursors.at(-1));
  const { sessions, next, unreachable_nodes, store_unavailable } = await (
    await apiFetch(`api/v1/sessions?${query}`)
  ).json();
  if (cursors !== sessionList.cursors) return;

  const text = sessions.map(status => `${status.internal_id} ${describeSession(status)}`).join();
  if (text !== sessionList.text) $('session-list').replaceChildren(...sessions.map(createSessionItem));
  Object.assign(sessionList, { next, text });

  $('previous-page').hidden = !cursors.length;
  $('next-page').hidden = !next;
  $('list-message').textContent =
    unreachable_nodes || store_unavailable
      ? 'Part of the cluster did not respond, so this list may be incomplete.'
      : sessions.length
        ? ''
        : `No ${cursors.length ? 'more ' : ''}sessions.`;
}

/** Summarizes a list item. A session that no node has loaded has no size and no last activity. */
const describeSession = ({ state, end_reason, persistent, unknowns, membership, last_activity }) =>
  [
    state === 'ended' ? `ended (${end_reason.replaceAll('_', ' ')})` : state,
    persistent && 'persistent',
    unknowns && countOf(unknowns, 'unknown'),
    membership && countOf(membership.active, 'agent'),
    last_activity && `last active ${formatTime(last_activity)}`,
  ]
    .filter(Boolean)
    .join(' · ');

function createSessionItem(status) {
  const { session_id: name, internal_id: id } = status;
  const label = formatName(name);
  const open = event => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    sessionList.open(name);
  };
  const remove = () =>
    sessionList.reportErrors(async () => {
      if (!confirm(`Delete the session ${label} for all of its clients? This cannot be undone.`)) return;
      await apiFetch(`api/v1/sessions/${id}`, { method: 'DELETE' });
      await refreshSessionList();
    });

  const button = {
    className: 'secondary',
    'aria-label': `Delete session ${label}`,
    'data-requires': 'solve',
    onclick: remove,
  };
  return createElement(
    'li',
    {},
    createElement('a', { href: `#session=${name}`, onclick: open }, label),
    createElement('span', {}, describeSession(status)),
    createElement('button', button, 'Delete'),
  );
}
