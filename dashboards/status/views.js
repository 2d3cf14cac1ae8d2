// Renders the responses of `/api/v1/cluster` and `/api/v1/sessions`. Text from the server is never parsed as HTML.

import { $, createElement } from '../common/dom.js';
import { createNote, createState, renderTable, updateChildren, warnIf } from '../common/elements.js';
import {
  countOf,
  formatCount,
  formatDuration,
  formatName,
  formatPeriod,
  formatTime,
  formatVersion,
  toSentence,
} from '../common/format.js';
import { NODE_STATES, statusOf } from './nodes.js';

const OPERATIONS = {
  initial_connection: 'Initial connection',
  iteration_update: 'Iteration update',
  cost_propagation: 'Cost propagation',
  verification_probe: 'Verification probe',
  swarm_consensus: 'Swarm consensus',
};

// ---- The cluster ----

const severityOf = alert => (alert.severity === 'critical' ? 'error' : 'warning');

/** Returns the alerts of all nodes, the critical ones first. */
const alertsOf = nodes =>
  nodes
    .flatMap(({ name, report }) => report?.alerts.map(alert => ({ ...alert, node: name })) ?? [])
    .sort((a, b) => (severityOf(b) === 'error') - (severityOf(a) === 'error'));

const countReachable = validators => validators.filter(({ address }) => address).length;

/**
 * Returns the `text` and the `severity` of each problem with the nodes, the validators and the alerts. Latencies are no
 * problem, because large systems exceed the targets.
 */
function findProblems({ nodes, validators, quorum }) {
  const problems = [];

  const statesWorstFirst = Object.entries(NODE_STATES).reverse();
  for (const [status, [label, severity]] of statesWorstFirst) {
    const count = nodes.filter(node => statusOf(node) === status).length;
    if (count && status !== 'ok') problems.push({ text: `${countOf(count, 'node')} ${label.toLowerCase()}`, severity });
  }

  const reachable = countReachable(validators);
  const unreachable = validators.length - reachable;
  if (reachable < quorum) {
    problems.push({ text: 'no quorum', severity: 'error' });
  } else if (unreachable) {
    problems.push({ text: `${countOf(unreachable, 'validator')} unreachable`, severity: 'warning' });
  }

  const alerts = alertsOf(nodes);
  if (alerts.length) {
    const [worstAlert] = alerts;
    problems.push({ text: countOf(alerts.length, 'alert'), severity: severityOf(worstAlert) });
  }
  return problems;
}

/** Returns the health of the cluster as the arguments of `showStatus`: a headline, a detail and a severity. */
export function summarizeCluster(cluster) {
  const { nodes, departed_nodes } = cluster;
  // A server that is not part of a cluster has no address.
  const isCluster = Boolean(nodes[0].address);
  const subject = isCluster ? 'Cluster' : 'Server';
  const departedNames = departed_nodes.map(({ name }) => name);
  const departedNote = departedNames.length ? ` Down: ${departedNames.join(', ')}.` : '';

  const problems = findProblems(cluster);
  if (!problems.length) {
    const detail = isCluster ? `${countOf(nodes.length, 'node')}, no alerts.${departedNote}` : 'No alerts.';
    return [`${subject} healthy.`, detail, 'ok'];
  }

  const detail = toSentence(problems.map(({ text }) => text).join(', ')) + departedNote;
  const hasError = problems.some(({ severity }) => severity === 'error');
  if (hasError) return [`${subject} unhealthy.`, detail, 'error'];
  return [`${subject} needs attention.`, detail, 'warning'];
}

export function renderCluster(cluster) {
  const alerts = alertsOf(cluster.nodes);
  $('alerts').hidden = !alerts.length;
  updateChildren($('alert-list'), alerts.map(createAlert));
  $('latency-note').textContent =
    `Estimates for the last ${formatPeriod(cluster.latency_window_ms)}. Large systems can exceed the targets.`;
  renderTable(
    'latency-table',
    ['Operation'],
    ['Target', 'Median', '99th percentile', 'Within target', 'Samples'],
    cluster.latencies
      .filter(({ operation, count }) => operation !== 'swarm_consensus' || count || cluster.validators.length)
      .map(latencyRow),
  );
  renderValidators(cluster);
}

function createAlert(alert) {
  const { name, severity, summary, description, hint, occurrences, since, node } = alert;
  return createElement(
    'li',
    { className: severityOf(alert) },
    createElement('b', {}, summary),
    createElement('p', {}, [description, hint].filter(Boolean).map(toSentence).join(' ')),
    createNote([severity, name, node, `${countOf(occurrences, 'occurrence')} since ${formatTime(since)}`].join(' · ')),
  );
}

function latencyRow({ operation, target_ms, count, p50_ms, p99_ms, within_target }) {
  const percentile = ms => (count ? warnIf(ms > target_ms, formatDuration(ms)) : '–');
  return {
    Operation: OPERATIONS[operation],
    Target: formatDuration(target_ms),
    Median: percentile(p50_ms),
    '99th percentile': percentile(p99_ms),
    // Rounded down, so that 100% means every sample.
    'Within target': count ? `${Math.floor(1000 * within_target) / 10}%` : '–',
    Samples: formatCount(count),
  };
}

function renderValidators({ validators, quorum }) {
  $('validators').hidden = !validators.length;
  const reachable = countReachable(validators);
  $('quorum').replaceChildren(
    reachable >= quorum ? createState('Quorum available.', 'ok') : createState('No quorum.', 'error'),
    ` ${reachable} of ${validators.length} reachable, ${quorum} required.`,
  );

  renderTable(
    'validator-table',
    ['Validator', 'Status', 'Public key'],
    [],
    validators.map(({ name, public_key, address }) => ({
      Validator: name,
      Status: address ? createState('Reachable', 'ok') : createState('Unreachable', 'error'),
      'Public key': createElement('code', { title: public_key }, `${public_key.slice(0, 8)}…`),
    })),
  );
}

// ---- Sessions ----

export function renderSessions({ sessions, next, unreachable_nodes, store_unavailable }) {
  renderTable(
    'session-table',
    ['Name', 'State', 'Owner'],
    ['Unknowns', 'Agents', 'Version', 'Last activity'],
    sessions.map(sessionRow),
  );
  $('session-note').textContent = [
    !sessions.length && 'There are no sessions that you can read.',
    next && `The first ${sessions.length}, by name and with the ended ones last. The start page lists all of them.`,
    (unreachable_nodes || store_unavailable) && 'Part of the cluster did not respond, so this list may be incomplete.',
  ]
    .filter(Boolean)
    .join(' ');
}

/** A session that no node has loaded has only a name and a state. */
const sessionRow = ({
  session_id,
  internal_id,
  tenant,
  state,
  end_reason,
  swarm_nodes,
  membership,
  unknowns,
  system_version,
  last_activity,
}) => ({
  // An administrator sees all tenants, whose sessions can have equal names.
  Name: [createElement('a', { href: `./#session=${internal_id}` }, formatName(session_id)), ' ', createNote(tenant)],
  State: end_reason ? `${state} (${end_reason.replaceAll('_', ' ')})` : state,
  Owner: swarm_nodes?.[0].name,
  Agents: membership && formatCount(membership.active),
  ...(last_activity && {
    Unknowns: formatCount(unknowns),
    Version: formatVersion(system_version),
    'Last activity': createElement('time', { dateTime: last_activity }, formatTime(last_activity)),
  }),
});
