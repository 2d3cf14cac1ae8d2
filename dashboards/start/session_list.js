'use strict';
// The list of the server's sessions: active ones first, then ended ones, each group newest first.

const MAX_LISTED_SESSIONS = 12;

async function refreshSessionList() {
  if (access.link || !isPermitted('read')) return;
  const { sessions } = await (await apiFetch('/api/v1/status')).json();
  const newestFirst = sessions.reverse(), hasEnded = ({ state }) => state === 'ended';
  const sorted = [...newestFirst.filter(session => !hasEnded(session)), ...newestFirst.filter(hasEnded)];
  const items = sorted.slice(0, MAX_LISTED_SESSIONS).map(createSessionItem), omitted = sorted.length - items.length;
  if (omitted) items.push(createElement('li', {}, `and ${formatCount(omitted)} more`));
  $('session-list').replaceChildren(...items);
}

function createSessionItem({ session_id: id, state, end_reason, unknowns, method }) {
  const shortId = id.slice(0, 8);
  const onclick = async () => {
    await apiFetch(`/api/v1/sessions/${id}`, { method: 'DELETE' });
    await refreshSessionList();
  };
  return createElement('li', {},
    createElement('a', { href: `#session=${id}` }, shortId),
    createElement('span', {}, `${formatCount(unknowns)} unknowns, ${method}, ${(end_reason ?? state).replaceAll('_', ' ')}`),
    createElement('button', { className: 'secondary', 'aria-label': `End session ${shortId}`, 'data-requires': 'solve', onclick }, 'End'));
}
