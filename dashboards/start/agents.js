// The table of a session's agents, in which those that are silent or deviate from the others come first.

import { $ } from '../common/dom.js';
import { createState, renderTable } from '../common/elements.js';
import { formatCount, formatDuration, formatNumber, formatPeriod } from '../common/format.js';

const MAX_ROWS = 12;

/** An agent deviates if it is this far from the aggregate, and this many times as far as the typical agent. */
const MIN_RELATIVE_DEVIATION = 0.05;
const DEVIATION_FACTOR = 1.5;

/** The label and the severity of each condition, the most urgent first. */
const CONDITIONS = {
  deviating: ['Deviating', 'error'],
  silent: ['Silent', 'warning'],
  expired: ['Silent, expired', 'warning'],
  active: ['Active', 'ok'],
  removed: ['Removed', 'muted'],
  left: ['Left', 'muted'],
};

/** Returns the median of at least three numbers. Fewer do not show what is typical. */
const typical = numbers => (numbers.length < 3 ? 0 : numbers.toSorted((a, b) => a - b)[(numbers.length - 1) >> 1]);

/** Returns the agents with their `condition` and `silenceMs` at the server's time `now`, the most urgent first. */
function assessAgents(agents, now) {
  const silenceOf = agent => Math.max(0, now - Date.parse(agent.last_heard));
  const active = agents.filter(agent => agent.state === 'active');
  const deviations = active.flatMap(agent => agent.relative_deviation ?? []);

  const maxDeviation = Math.max(MIN_RELATIVE_DEVIATION, DEVIATION_FACTOR * typical(deviations));
  const conditionOf = agent => {
    if (agent.state !== 'active') return agent.state;
    if (agent.time_to_live_ms && silenceOf(agent) > agent.time_to_live_ms / 2) return 'silent';
    // An agent has only an absolute deviation if all of its aggregates are 0.
    const deviation = agent.relative_deviation ?? (agent.deviation > 0 ? Infinity : 0);
    return deviation > maxDeviation ? 'deviating' : 'active';
  };

  const urgency = Object.keys(CONDITIONS);
  return agents
    .map(agent => ({ ...agent, condition: conditionOf(agent), silenceMs: silenceOf(agent) }))
    .sort((a, b) => urgency.indexOf(a.condition) - urgency.indexOf(b.condition));
}

function describeDeviation({ deviation, relative_deviation }) {
  if (deviation === undefined) return '';
  return relative_deviation === undefined ? formatNumber(deviation) : `${formatNumber(100 * relative_deviation, 2)} %`;
}

const agentRow = agent => ({
  Agent: agent.node_id,
  State: createState(...CONDITIONS[agent.condition]),
  Deviation: describeDeviation(agent),
  'Last heard': agent.silenceMs < 1000 ? 'now' : `${formatPeriod(agent.silenceMs)} ago`,
  Reports: formatCount(agent.reports),
  Confidence: formatNumber(agent.confidence, 2),
  Latency: agent.network_latency === undefined ? '' : formatDuration(agent.network_latency),
});

function describeMembership({ membership, agents = [], agents_unavailable }) {
  const { active, cost_aggregation: aggregation, agent_time_to_live_ms: timeToLiveMs } = membership;
  const sentences = [
    `${formatCount(active)} active. Each input is the ${aggregation.replace('_', ' ')} of the reported values.`,
    aggregation !== 'sum' && 'Deviation is the largest distance from that.',
    timeToLiveMs && `An agent expires after ${formatDuration(timeToLiveMs)} of silence.`,
    agents.length > MAX_ROWS &&
      `The table shows ${MAX_ROWS} of ${formatCount(agents.length)}, the conspicuous ones first.`,
    agents_unavailable && 'The session is too busy to list them.',
  ];
  return sentences.filter(Boolean).join(' ');
}

/** Shows the agents in a session's `status`, which the server produced at the time `now`. */
export function renderAgents(status, now) {
  $('agents').hidden = !status.membership;
  if (!status.membership) return;

  $('agent-note').textContent = describeMembership(status);
  const shown = assessAgents(status.agents ?? [], now).slice(0, MAX_ROWS);
  const numberColumns = ['Deviation', 'Last heard', 'Reports', 'Confidence', 'Latency'];
  renderTable('agent-table', ['Agent', 'State'], numberColumns, shown.map(agentRow));
}
