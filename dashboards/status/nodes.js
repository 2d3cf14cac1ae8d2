// Draws the nodes with their roles and sessions, and lists the recent takeovers.

import { $, createElement } from '../common/dom.js';
import { createEvent, createFacts, createNote, createState, updateChildren } from '../common/elements.js';
import { countOf, formatBytes, formatCount, formatDuration, formatName, formatPeriod } from '../common/format.js';

const MAX_SESSIONS_PER_NODE = 6;
const MAX_TAKEOVERS = 10;

/** The label and the severity of each node status. */
export const NODE_STATES = {
  ok: ['Healthy', 'ok'],
  draining: ['Draining', 'warning'],
  degraded: ['Degraded', 'error'],
  lease_expired: ['Lease expired', 'error'],
  unreachable: ['Unreachable', 'error'],
};

export const statusOf = ({ report }) => report?.status ?? 'unreachable';

/** Returns the takeovers of all nodes, each with the name of the node that it went `to`, the newest first. */
const takeoversOf = nodes =>
  nodes
    .flatMap(({ name, report }) => (report?.takeovers ?? []).map(takeover => ({ ...takeover, to: name })))
    .sort((a, b) => new Date(b.timestamp) - new Date(a.timestamp));

const describeTakeover = ({ from = 'a node that released them', to, sessions, timestamp }) => ({
  timestamp,
  text: `${to} took over ${countOf(sessions, 'session')} from ${from}`,
  severity: 'warning',
});

function createRoles({ name, address, report }, validators) {
  const owned = report ? report.sessions.active + report.sessions.idle + report.sessions.evicted : 0;
  const roles = [
    owned && `Owner of ${countOf(owned, 'session')}`,
    validators.some(validator => validator.name === name) && 'Validator',
  ].filter(Boolean);
  const idleRole = report && address ? 'Standby' : '';
  return createElement('p', { className: 'roles' }, roles.join(' · ') || idleRole);
}

/** Returns links to the node's sessions that have not ended, of those that the page has listed. */
function createSessionLinks({ address }, sessions) {
  const owned = sessions.filter(session => session.owner === address && session.state !== 'ended');
  const createItem = ({ session_id, internal_id }) =>
    createElement('li', {}, createElement('a', { href: `./#session=${internal_id}` }, formatName(session_id)));
  const more = owned.length > MAX_SESSIONS_PER_NODE ? [createElement('li', { className: 'more' }, '…')] : [];
  return createElement('ul', { className: 'owned' }, ...owned.slice(0, MAX_SESSIONS_PER_NODE).map(createItem), ...more);
}

function createLoad(report) {
  const { memory_bytes: used, memory_limit_bytes: limit } = report;
  const bar = createElement('span', { className: 'bar', style: `--fill: ${(100 * used) / limit}%` });
  const facts = {
    Agents: formatCount(report.agents),
    Subscribers: formatCount(report.subscribers),
    Staleness: formatDuration(report.staleness_ms),
    Uptime: formatPeriod(report.uptime_ms),
    Version: report.version,
    Stored: `${formatBytes(report.stored_bytes)} of ${formatBytes(report.stored_limit_bytes)}`,
    Memory: [`${formatBytes(used)} of ${formatBytes(limit)}`, bar],
  };
  return createElement('dl', {}, ...createFacts(facts));
}

function createCard({ name, address, is_self }, [label, severity], ...contents) {
  const location = address ? `${address}${is_self ? ' · this node' : ''}` : 'standalone';
  return createElement(
    'li',
    { className: `node ${severity}` },
    createElement('h3', {}, name),
    createState(label, severity),
    createNote(location),
    ...contents,
  );
}

function createLiveCard(node, validators, sessions) {
  const details = node.report ? [createSessionLinks(node, sessions), createLoad(node.report)] : [];
  return createCard(node, NODE_STATES[statusOf(node)], createRoles(node, validators), ...details);
}

function createDepartedCard(node, validators, takeovers) {
  const heirs = new Set(takeovers.filter(({ from }) => from === node.name).map(({ to }) => to));
  const fate = heirs.size ? `Its sessions were taken over by ${[...heirs].join(', ')}.` : '';
  const state = [`Down for ${formatPeriod(node.ago_ms)}`, 'error'];
  const card = createCard(node, state, createRoles(node, validators), createElement('p', {}, fate));
  card.classList.add('departed');
  return card;
}

/** Draws the nodes of `cluster`, in the order of their names. `sessions` are those that the caller may list. */
export function renderNodes({ nodes, departed_nodes, validators }, sessions) {
  const takeovers = takeoversOf(nodes);
  const byName = [...nodes, ...departed_nodes].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const createNode = node =>
    nodes.includes(node) ? createLiveCard(node, validators, sessions) : createDepartedCard(node, validators, takeovers);
  updateChildren($('node-list'), byName.map(createNode));
  $('store').hidden = !nodes[0].address;

  $('takeovers').hidden = !takeovers.length;
  updateChildren($('takeover-list'), takeovers.slice(0, MAX_TAKEOVERS).map(describeTakeover).map(createEvent));
}
