// What the player's cards show at a given time. A description has a `state` for the style sheet, and `lines` of text.

const nodeLanes = lanes.filter(lane => lane.name.startsWith('node-'));
const clientFaults = lanes.find(lane => lane.name === 'clients')?.faults ?? [];

const OUTAGES = {
  crash: 'crashed',
  power_loss: 'no power',
  restart: 'restarting',
  upgrade: 'upgrading',
  downgrade: 'going back',
  freeze: 'paused',
};
const PEER_CUTS = ['cut', 'one_way_cut', 'lost_replies', 'zone_cut'];
const STORE_CUTS = ['store_down', 'store_hangs', 'lease_down', 'store_fails_over'];
const CLIENT_CUTS = ['partition', 'one_way_partition'];
const STORE_FAULTS = ['store_slow', 'store_full', 'replicas_stall'];

/** A system version is its epoch times this, plus the number of updates in that epoch. */
const VERSIONS_PER_EPOCH = 1e10;

const activeAt = (periods, time) => periods.filter(({ from, to }) => from <= time && (time < to || to >= report.to));

const formatValue = value =>
  (Math.abs(value) < 1e3 ? value.toFixed(3) : value.toExponential(0).replace('+', '')).replace('-', '−');

/** Returns the sessions of a node that no other node has taken over. */
function ownedSessions(lane, time) {
  const all = nodeLanes.flatMap(other => activeAt(other.spans, time));
  const isCurrent = span => all.every(other => other.session !== span.session || other.epoch <= span.epoch);
  return activeAt(lane.spans, time).filter(isCurrent);
}

/** Returns the version that `text` names, as its epoch and its number in that epoch. */
function versionIn({ text }) {
  const version = Number(text.match(/version (\d+)/)[1]);
  return `v${Math.floor(version / VERSIONS_PER_EPOCH)}.${version % VERSIONS_PER_EPOCH}`;
}

const refutations = Map.groupBy(
  simulation?.messages.filter(message => message.text.startsWith('Voted: Refuted')) ?? [],
  message => message.from.split('/')[0],
);

function describeVote(lane, time, isOwner) {
  const latestMark = kind => latest(lane.marks[kind]?.items ?? [], time);
  const vote = latestMark('vote');
  const lie = latestMark('lie');
  const certificate = latestMark('certificate');
  const refutation = latest(refutations.get(lane.name) ?? [], time);

  const isLying = activeAt(lane.faults, time).some(fault => fault.is_byzantine && lie?.at >= fault.from);
  if (isLying) return `✗ lied on ${versionIn(lie)}`;
  if (isOwner && certificate) return `◆ certified ${versionIn(certificate)}`;
  if (refutation?.at > (vote?.at ?? -1)) return `refuted ${versionIn(refutation)}`;
  return vote ? `✓ signed ${versionIn(vote)}` : '';
}

function describeNode(lane, time) {
  const faults = activeAt(lane.faults, time);
  const owned = ownedSessions(lane, time);
  const sessions = owned.length === 1 ? owned[0].session : plural(owned.length, 'session');
  const isStale = activeAt(lane.spans, time).length > owned.length;
  const idleRole = simulation.swarm.has_validators ? 'validator' : 'no session';
  const role = isStale ? 'stale owner' : owned.length ? `owns ${sessions}` : idleRole;

  const outage = faults.find(fault => fault.kind in OUTAGES);
  if (outage) return { state: 'down', lines: [OUTAGES[outage.kind], role === idleRole ? '' : role] };

  const isByzantine = faults.some(fault => fault.is_byzantine);
  const accident = faults.find(fault => !fault.is_byzantine);
  const state = [owned.length && 'owner', isByzantine ? 'lying' : (accident || isStale) && 'impaired']
    .filter(Boolean)
    .join(' ');
  return { state, lines: [role, describeVote(lane, time, owned.length > 0) || (accident?.text ?? '')] };
}

function describeStore(time) {
  const faults = nodeLanes.map(lane => activeAt(lane.faults, time));
  const isCutOff = own => own.some(fault => fault.kind === 'store_down');
  const isDown = own => own.some(fault => fault.kind in OUTAGES);
  if (faults.some(isCutOff) && faults.every(own => isCutOff(own) || isDown(own)))
    return { state: 'down', lines: ['down'] };

  const fault = faults.flat().find(({ kind }) => STORE_FAULTS.includes(kind));
  const contents = nodeLanes.length > 1 ? 'leases and sessions' : 'sessions';
  return fault ? { state: 'impaired', lines: [fault.text] } : { state: '', lines: [contents] };
}

function describeAgent(agent, time) {
  const sent = latest(agent.reports.items, time);
  return { state: sent?.is_false ? 'lying' : '', lines: [sent ? formatValue(sent.value) : '–'] };
}

function describeClients(time) {
  const [group] = simulation.swarm.groups;
  const aggregate = group && latest(group.aggregate.items, time);
  return { state: '', lines: [aggregate ? `${group.aggregation} ${formatValue(aggregate.value)}` : 'follows x'] };
}

function describeStorm(time) {
  const isActive = activeAt(clientFaults, time).some(fault => fault.kind === 'cost_storm');
  return isActive ? { state: 'impaired', lines: ['sending'] } : { state: 'idle', lines: ['calm'] };
}

/** Returns the pairs of parties that cannot reach each other. */
function brokenLinks(time) {
  return nodeLanes.flatMap(({ name, faults }) => {
    const others = nodeLanes.map(lane => lane.name).filter(other => other !== name);
    const endsOf = ({ kind, peer }) => {
      if (PEER_CUTS.includes(kind)) return peer ? [peer] : others;
      if (STORE_CUTS.includes(kind)) return ['store'];
      return CLIENT_CUTS.includes(kind) ? ['client'] : [];
    };
    return activeAt(faults, time).flatMap(fault => endsOf(fault).map(to => ({ from: name, to })));
  });
}

function createCard(tag, title, attributes = {}) {
  const lines = [element('span', {}), element('span', {})];
  return element(tag, { class: 'card', ...attributes }, element('b', {}, title), ...lines);
}

function updateCard(card, { state, lines }) {
  card.className = `card ${state}`;
  for (const [index, text] of lines.entries()) {
    const line = card.children[index + 1];
    if (line.textContent !== text) line.textContent = text;
  }
}

/** Adds all cards to the stage. Returns the card of a party, and a function that shows a given time. */
function createCards(onOpen) {
  const cards = new Map();
  const add = (row, party, card, describe) => {
    $(row).append(card);
    cards.set(party, { card, describe });
  };

  const { groups, has_store: hasStore } = simulation.swarm;
  for (const { session, agents } of groups) {
    for (const agent of agents) {
      const card = createCard('div', groups.length > 1 ? `${session}/${agent.name}` : agent.name);
      add('client-cards', `client/${session}/${agent.name}`, card, time => describeAgent(agent, time));
    }
  }
  if (clientFaults.some(fault => fault.kind === 'cost_storm')) {
    add('client-cards', 'storm', createCard('div', 'storm'), describeStorm);
  }
  add('client-cards', 'client', createCard('div', sessionNames.length > 1 ? 'each client' : 'client'), describeClients);

  for (const lane of nodeLanes) {
    const card = createCard('button', lane.name, { 'aria-controls': 'inspector', 'data-node': lane.name });
    card.onclick = () => onOpen(lane.name);
    add('node-cards', lane.name, card, time => describeNode(lane, time));
  }
  if (hasStore) add('store-cards', 'store', createCard('div', 'store'), describeStore);

  const groupOf = party => (party.startsWith('client/storm-') ? 'storm' : party.split('/')[0]);
  return {
    cardOf: party => (cards.get(party) ?? cards.get(groupOf(party)))?.card,
    show: time => {
      for (const { card, describe } of cards.values()) updateCard(card, describe(time));
    },
  };
}
