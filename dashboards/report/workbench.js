// The controls of `weir simulate --ui`. Each one sends the scenario to the server, which runs it again. `start` has the
// first scenario and the shipped ones.

const STORM_SENDERS = 4;

const prefersReducedMotion = matchMedia('(prefers-reduced-motion: reduce)').matches;

/** The latest run that has succeeded: its `setup`, `report` and `player`. */
let shown;
let isRunning = false;
/** The latest scenario that was requested during a run. */
let waiting;

const nodeIndex = name => Number(name.slice('node-'.length));

/** Returns the current time in whole milliseconds. It rounds up, so that what has been played stays the same. */
const faultTime = () => Math.ceil(shown.player.time / 1e3);

/** For each button, a function that returns its fault, or nothing if that is impossible at the moment. */
const ATTACKS = {
  crash: roles => nodeFault('crash', roles),
  power_loss: roles => nodeFault('power_loss', roles),
  freeze: roles => nodeFault('freeze', roles),
  // An owner proposes solutions, and the others vote on them.
  'node-lies': roles =>
    nodeFault(roles.owners.includes($('target-node').value) ? 'false_solution' : 'false_verdict', roles),
  cut: roles => {
    const fault = nodeFault('cut', roles);
    return fault && { ...fault, peer: $('target-peer').value ? nodeIndex($('target-peer').value) : undefined };
  },
  false_reports: () => $('target-agent').value && { kind: 'false_reports', ...JSON.parse($('target-agent').value) },
  store_down: () => shown.setup.kinds.includes('store_down') && { kind: 'store_down' },
  cost_storm: () => {
    const [session] = shown.setup.storm_deadlines.find(([, deadline]) => 1e3 * faultTime() <= deadline) ?? [];
    return session && { kind: 'cost_storm', session, rate: Number($('storm-rate').value), senders: STORM_SENDERS };
  },
};

function nodeFault(kind, { down }) {
  const node = $('target-node').value;
  return node && shown.setup.kinds.includes(kind) && !down.includes(node) && { kind, node: nodeIndex(node) };
}

/** Runs the scenario in the editor, after `edit`, and shows it from `time` on. */
async function run({ edit, time = shown?.player.time } = {}) {
  if (isRunning) {
    // A fault refers to the run that is shown, but a scenario or a seed can wait its turn.
    if (!edit) waiting = { scenario: $('yaml').value, time };
    return;
  }

  isRunning = true;
  shown?.player.pause();
  $('run-error').textContent = '';
  $('run-status').textContent = 'Running…';

  const started = performance.now();
  try {
    const seed = $('seed').value.trim();
    show({ ...(await requestRun({ scenario: $('yaml').value, seed, edit })), seed }, time);
    $('run-status').textContent = `Ran in ${formatTime(1e3 * (performance.now() - started), 2)}`;
  } catch (error) {
    $('run-status').textContent = '';
    $('run-error').textContent = error.message + (shown ? ' — The page still shows the previous run.' : '');
  } finally {
    isRunning = false;
  }

  if (waiting) {
    const next = waiting;
    waiting = undefined;
    $('yaml').value = next.scenario;
    run({ time: next.time });
  }
}

async function requestRun(body) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch('run', request).catch(() => {
    throw new Error('The simulator has stopped; run `weir simulate --ui` again.');
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

function show({ setup, report, seed }, time) {
  const { openNode, speed } = shown?.player.state() ?? {};
  const isSameScenario = shown?.report.title === report.title;
  shown?.player.pause();

  $('yaml').value = setup.scenario;
  $('page').classList.add('ready');
  renderTargets(setup, report);
  renderFaults(setup.faults);
  for (const id of ['yaml', 'fault-list']) $(id).scrollTop = setup.faults.length ? $(id).scrollHeight : 0;

  const command = `weir simulate ${start.file_name} --seed ${seed}`;
  report.simulation.command = command;
  $('command').replaceChildren(element('code', {}, command), ` gives the same trace, ${report.simulation.trace}.`);

  shown = { setup, report, openNode };
  const settings = { time, openNode, isPlaying: !prefersReducedMotion, onChange: updateAttacks };
  showReport(report, isSameScenario ? { ...settings, speed } : settings);
  $('kind').textContent = 'simulator';
}

/** Replaces the options of a list, and retains its selection if that is among them. */
function setOptions(id, options) {
  const selected = $(id).value;
  $(id).replaceChildren(...options.map(([value, text]) => new Option(text, value, false, value === selected)));
}

function renderTargets(setup, { simulation }) {
  const nodes = Array.from({ length: setup.nodes }, (_, index) => `node-${index}`);
  setOptions(
    'target-node',
    nodes.map(name => [name, name]),
  );
  renderPeers();

  const { groups } = simulation.swarm;
  const agents = groups.flatMap(({ session, agents }) =>
    agents
      .filter(agent => !agent.is_byzantine)
      .map(({ name }, agent) => [JSON.stringify({ session, agent }), groups.length > 1 ? `${session}/${name}` : name]),
  );
  setOptions('target-agent', agents.length ? agents : [['', 'no agents']]);
}

function renderPeers() {
  const others = [...$('target-node').options].filter(option => !option.selected);
  setOptions('target-peer', [['', 'to all'], ...others.map(({ value }) => [value, `to ${value}`])]);
}

function describeFault({ at, kind, node, peer, agent, duration }) {
  const parts = [
    `${at}: ${nameFault(kind)}`,
    node !== undefined && `on node-${node}`,
    peer !== undefined && `toward node-${peer}`,
    agent !== undefined && `of agent-${agent}`,
    duration && `for ${duration}`,
  ];
  return parts.filter(Boolean).join(' ');
}

function renderFaults(faults) {
  const hadFocus = $('fault-list').contains(document.activeElement);
  const row = (fault, index) => {
    const text = describeFault(fault);
    const button = element('button', { class: 'secondary', 'aria-label': `Remove ${text}` }, 'Remove');
    button.onclick = () => {
      // The index refers to the scenario that has run.
      $('yaml').value = shown.setup.scenario;
      run({ edit: { remove: index } });
    };
    return element('li', {}, element('span', {}, text), button);
  };

  $('fault-list').replaceChildren(...faults.map(row));
  if (hadFocus) ($('fault-list').querySelector('button') ?? $('target-node')).focus();
}

/** Follows the player. A button that cannot be used stays focusable, so that the keyboard does not lose its place. */
function updateAttacks(player) {
  if (player.openNode && player.openNode !== shown.openNode) {
    $('target-node').value = player.openNode;
    renderPeers();
  }
  Object.assign(shown, { player, openNode: player.openNode });

  $('attack-time').textContent = formatTime(1e3 * faultTime(), player.state().isPlaying ? 3 : 7);
  const roles = player.roles();
  const hasEnded = player.time >= shown.report.to;
  for (const [id, createFault] of Object.entries(ATTACKS)) {
    $(id).setAttribute('aria-disabled', hasEnded || !createFault(roles));
  }
}

for (const [id, createFault] of Object.entries(ATTACKS)) {
  $(id).onclick = () => {
    if (!shown || $(id).ariaDisabled === 'true') return;

    const fault = {
      at: `${faultTime()} ms`,
      duration: $('fault-duration').value,
      ...createFault(shown.player.roles()),
    };
    run({ edit: { add: fault }, time: 1e3 * faultTime() });
  };
}

$('target-node').onchange = () => {
  renderPeers();
  updateAttacks(shown.player);
};

for (const [folder, scenarios] of Map.groupBy(start.shipped, scenario => scenario.folder)) {
  const options = scenarios.map(({ name, text }) => new Option(name.replaceAll('_', ' '), text));
  $('shipped').append(element('optgroup', { label: folder }, ...options));
}

$('shipped').onchange = () => {
  if (!$('shipped').value) return;
  $('yaml').value = $('shipped').value;
  run({ time: 0 });
};

$('seed').onchange = () => run();
$('run').onclick = () => run();

$('save').onclick = () => {
  const href = URL.createObjectURL(new Blob([$('yaml').value], { type: 'application/yaml' }));
  element('a', { href, download: start.file_name }).click();
  URL.revokeObjectURL(href);
};

$('kind').textContent = 'simulator';
$('yaml').value = start.scenario;
$('seed').value = start.seed;
run({ time: 0 });
