'use strict';
// Renders the responses of `/api/v1/cluster` and `/api/v1/sessions`. Text from the server is never parsed as HTML.

/** The label and the severity of each node status. */
const NODE_STATES = {
  ok: ['Healthy', 'ok'],
  draining: ['Draining', 'warning'],
  degraded: ['Degraded', 'error'],
  lease_expired: ['Lease expired', 'error'],
  unreachable: ['Unreachable', 'error'],
};

const OPERATIONS = {
  initial_connection: 'Initial connection',
  iteration_update: 'Iteration update',
  cost_propagation: 'Cost propagation',
  verification_probe: 'Verification probe',
  swarm_consensus: 'Swarm consensus',
};

// ---- Text ----

const countOf = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;

function formatBytes(bytes) {
  const exponent = [4, 3, 2, 1].find(exponent => bytes >= 1024 ** exponent) ?? 0;
  return `${formatNumber(bytes / 1024 ** exponent)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][exponent]}`;
}

/** Formats a long duration in the largest unit that it contains twice. */
function formatUptime(ms) {
  const [unit, length] = [
    ['day', 86_400_000],
    ['hour', 3_600_000],
    ['minute', 60_000],
  ].find(([, length]) => ms >= 2 * length) ?? ['second', 1000];
  return countOf(Math.floor(ms / length), unit);
}

// ---- Elements ----

const createNote = text => (text ? createElement('small', {}, text) : '');

const createState = (label, severity) => createElement('b', { className: `state ${severity}` }, label);

const warnIf = (condition, text) => (condition ? createElement('b', { className: 'warning' }, text) : text);

/** Like `replaceChildren`, but preserves unchanged nodes, so that the keyboard focus and selected text survive a refresh. */
function updateChildren(parent, children) {
  if (parent.childNodes.length !== children.length) return parent.replaceChildren(...children);
  [...parent.childNodes].forEach((old, i) => {
    if (old.cloneNode().isEqualNode(children[i].cloneNode())) updateChildren(old, [...children[i].childNodes]);
    else old.replaceWith(children[i]);
  });
}

/**
 * Fills a table, or hides it if there are no rows. Each row maps column headings to the contents of its cells, and the
 * first cell is the row's heading. A column without any content is omitted.
 */
function renderTable(id, textColumns, numberColumns, rows) {
  const columns = [...textColumns, ...numberColumns].filter(column => rows.some(row => row[column]));
  const classOf = column => (numberColumns.includes(column) ? 'number' : '');
  const createRow = row =>
    createElement(
      'tr',
      {},
      ...columns.map((column, i) => {
        const contents = [row[column]].flat().filter(Boolean);
        return i
          ? createElement('td', { className: classOf(column), 'data-label': column }, ...contents)
          : createElement('th', { scope: 'row' }, ...contents);
      }),
    );
  const headings = columns.map(column => createElement('th', { scope: 'col', className: classOf(column) }, column));
  $(id).hidden = !rows.length;
  updateChildren($(id), [
    createElement('thead', {}, createElement('tr', {}, ...headings)),
    createElement('tbody', {}, ...rows.map(createRow)),
  ]);
}

// ---- The cluster ----

const statusOf = ({ report }) => report?.status ?? 'unreachable';

const severityOf = alert => (alert.severity === 'critical' ? 'error' : 'warning');

/** Returns the alerts of all nodes, the critical ones first. */
const alertsOf = nodes =>
  nodes
    .flatMap(({ address, host, report }) => report?.alerts.map(alert => ({ ...alert, host: address ?? host })) ?? [])
    .sort((a, b) => (severityOf(b) === 'error') - (severityOf(a) === 'error'));

const countReachable = validators => validators.filter(({ address }) => address).length;

/** Returns the headline, detail and severity of the verdict. Latencies do not count: large systems exceed the targets. */
function summarizeCluster({ nodes, departed_nodes, validators, quorum }) {
  const problems = [],
    alerts = alertsOf(nodes),
    missing = validators.length - countReachable(validators);
  for (const [status, [label, severity]] of Object.entries(NODE_STATES).reverse()) {
    const count = nodes.filter(node => statusOf(node) === status).length;
    if (count && status !== 'ok') problems.push([`${countOf(count, 'node')} ${label.toLowerCase()}`, severity]);
  }
  if (countReachable(validators) < quorum) problems.push(['no quorum', 'error']);
  else if (missing) problems.push([`${countOf(missing, 'validator')} unreachable`, 'warning']);
  if (alerts.length) problems.push([countOf(alerts.length, 'alert'), severityOf(alerts[0])]);
  const left = departed_nodes.length ? ` ${countOf(departed_nodes.length, 'node')} left within the last hour.` : '';
  const subject = nodes[0].address ? 'Cluster' : 'Server';
  if (!problems.length)
    return [
      `${subject} healthy.`,
      nodes[0].address ? `${countOf(nodes.length, 'node')}, no alerts.${left}` : 'No alerts.',
      'ok',
    ];
  const detail = toSentence(problems.map(([text]) => text).join(', '));
  const isCritical = problems.some(([, severity]) => severity === 'error');
  return isCritical ? [`${subject} unhealthy.`, detail, 'error'] : [`${subject} needs attention.`, detail, 'warning'];
}

function renderCluster(cluster) {
  const alerts = alertsOf(cluster.nodes);
  $('alerts').hidden = !alerts.length;
  updateChildren($('alert-list'), alerts.map(createAlert));
  renderTable(
    'node-table',
    ['Node', 'Status', 'Version'],
    ['Uptime', 'Sessions', 'Subscribers', 'Staleness', 'Memory'],
    [...cluster.nodes.map(nodeRow), ...cluster.departed_nodes.map(departedRow)],
  );
  $('latency-note').textContent =
    `Estimates for the last ${formatUptime(cluster.latency_window_ms)}. Large systems can exceed the targets.`;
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
  const { name, severity, summary, description, hint, occurrences, since, host } = alert;
  return createElement(
    'li',
    { className: severityOf(alert) },
    createElement('b', {}, summary),
    createElement('p', {}, [description, hint].filter(Boolean).map(toSentence).join(' ')),
    createNote([severity, name, host, `${countOf(occurrences, 'occurrence')} since ${formatTime(since)}`].join(' · ')),
  );
}

function nodeRow(node) {
  const { address, host, is_self, report } = node;
  const location = address ? `${address}${is_self ? ' · this node' : ''}` : 'standalone';
  const identity = { Node: [host, ' ', createNote(location)], Status: createState(...NODE_STATES[statusOf(node)]) };
  if (!report) return identity;
  const { active, ...others } = report.sessions,
    { memory_bytes: used, memory_limit_bytes: limit } = report;
  const otherSessions = Object.entries(others)
    .filter(([, count]) => count)
    .map(([state, count]) => `${formatCount(count)} ${state}`);
  return {
    ...identity,
    Version: report.version,
    Uptime: formatUptime(report.uptime_ms),
    Sessions: [`${formatCount(active)} active`, createNote(otherSessions.join(', '))],
    Subscribers: formatCount(report.subscribers),
    Staleness: formatDuration(report.staleness_ms),
    Memory: [
      `${formatBytes(used)} of ${formatBytes(limit)}`,
      createElement('span', { className: 'bar', style: `--fill: ${(100 * used) / limit}%` }),
    ],
  };
}

const departedRow = ({ address, host, ago_ms }) => ({
  Node: [host, ' ', createNote(address)],
  Status: createState(`Left ${formatUptime(ago_ms)} ago`, 'warning'),
});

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
      Validator: [name, ' ', createNote(address)],
      Status: address ? createState('Reachable', 'ok') : createState('Unreachable', 'error'),
      'Public key': createElement('code', { title: public_key }, `${public_key.slice(0, 8)}…`),
    })),
  );
}

// ---- Sessions ----

function renderSessions({ sessions, next, unreachable_nodes, store_unavailable }) {
  renderTable(
    'session-table',
    ['Name', 'State', 'Owner'],
    ['Unknowns', 'Version', 'Last activity'],
    sessions.map(sessionRow),
  );
  $('session-note').textContent = [
    !sessions.length && 'No sessions are visible to you.',
    next && `The first ${sessions.length} by name. The start page lists all of them.`,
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
  owner,
  unknowns,
  system_version,
  last_activity,
}) => ({
  // An administrator sees all tenants, whose sessions can have equal names.
  Name: [createElement('a', { href: `./#session=${internal_id}` }, formatName(session_id)), ' ', createNote(tenant)],
  State: end_reason ? `${state} (${end_reason.replaceAll('_', ' ')})` : state,
  Owner: owner,
  ...(last_activity && {
    Unknowns: formatCount(unknowns),
    Version: formatCount(system_version),
    'Last activity': createElement('time', { dateTime: last_activity }, formatTime(last_activity)),
  }),
});
