// The player, which shows the swarm at one time of the run, and the actors of the node that is open.

/** Simulated seconds per real second. */
const SPEEDS = [10, 1, 0.25, 0.05, 0.005, 0.0005];
/** The default speed is the highest at which the run takes this many real microseconds. */
const MIN_PLAYING_TIME = 15e6;
/** A message takes this many real microseconds to cross the stage, however short its true latency is. */
const TRAVEL_TIME = 450e3;
const LISTED_MESSAGES = 8;
const LISTED_EVENTS = 2;

/** The actors of a node beside its sessions, by the last part of their names. */
const ACTORS = {
  '': ['front end', 'HTTP and relay'],
  directory: ['directory', 'admits sessions'],
  'failover-supervisor': ['failover supervisor', 'adopts orphans'],
  worker: ['solver worker', 'solves'],
  verifier: ['verifier', 'probes rows'],
  'drift-detector': ['drift detector', 'checks trends'],
  coordinator: ['coordinator', 'collects votes'],
  validator: ['validator', 'checks and signs'],
};

const nodeOf = party => party?.split('/')[0];
const actorOf = party => party.split('/').slice(1).join('/');

const describeMessage = ({ from, to, text, values }) =>
  `${from}${to ? ` → ${to}` : ''}: ${nameFaults(text)}${values ? ` (${values})` : ''}`;

/** Returns the start of the first fault of a node, or else the middle of the run. */
function firstFaultTime() {
  const starts = nodeLanes.flatMap(lane => lane.faults).map(fault => fault.from);
  return starts.length ? Math.min(...starts) : report.to / 2;
}

class Player {
  time = settings.time ?? failure?.at ?? firstFaultTime();
  speed = settings.speed ?? SPEEDS.find(speed => report.to / speed >= MIN_PLAYING_TIME) ?? SPEEDS.at(-1);
  openNode = nodeLanes.find(lane => lane.name === settings.openNode)?.name;
  /** The index of the message to which the reader has stepped. */
  stepped;
  /** The pending animation frame, while it plays. */
  frame;

  cards = createCards(name => this.open(name === this.openNode ? undefined : name));
  actorCards = new Map();
  events = notableEvents();

  constructor() {
    this.createActorCards();
    this.connectControls();
    renderLegend(
      'stage-legend',
      Object.entries(MESSAGE_KINDS).map(([kind, name]) => [`<circle class="dot ${kind}" r="4"/>`, name]),
    );

    this.time = Math.min(this.time, report.to);
    this.open(this.openNode);
    if (settings.isPlaying) this.play();
  }

  state() {
    const { time, speed, openNode } = this;
    return { time, speed, openNode, isPlaying: this.frame !== undefined };
  }

  /** Returns the names of the nodes that own a session, and of those that are down. */
  roles() {
    const namesOf = isSelected => nodeLanes.filter(isSelected).map(lane => lane.name);
    return {
      owners: namesOf(lane => ownedSessions(lane, this.time).length),
      down: namesOf(lane => activeAt(lane.faults, this.time).some(({ kind }) => kind in OUTAGES && kind !== 'freeze')),
    };
  }

  play() {
    if (this.time >= report.to) this.time = 0;
    this.stepped = undefined;

    let previous;
    const advance = now => {
      // A hidden tab gets no frames, and continues where it was.
      const elapsed = Math.min(100, now - (previous ?? now));
      previous = now;
      this.time = Math.min(report.to, this.time + 1e3 * elapsed * this.speed);
      this.frame = this.time < report.to ? requestAnimationFrame(advance) : undefined;
      this.render();
    };
    this.frame = requestAnimationFrame(advance);
    this.render();
  }

  pause() {
    cancelAnimationFrame(this.frame);
    this.frame = undefined;
    this.render();
  }

  seek(time) {
    this.time = time;
    this.stepped = undefined;
    this.pause();
  }

  /** Moves to the next or the previous message that the stage or the open node shows. */
  step(direction) {
    const { messages } = simulation;
    const isShown = ({ from, to }) =>
      !to || this.cards.cardOf(from) !== this.cards.cardOf(to) || nodeOf(from) === this.openNode;

    let index = (this.stepped ?? countUntil(messages, this.time) - (direction > 0 ? 1 : 0)) + direction;
    while (messages[index] && !isShown(messages[index])) index += direction;
    if (messages[index]) {
      this.stepped = index;
      this.time = Math.min(report.to, messages[index].at);
    }
    this.pause();
  }

  open(name) {
    this.openNode = name;
    $('inspector').hidden = !name;
    $('inspector-title').textContent = `The actors of ${name}`;
    for (const card of $('node-cards').children) card.setAttribute('aria-expanded', card.dataset.node === name);
    this.render();
  }

  createActorCards() {
    const add = (row, actor, [title, purpose]) => {
      const card = createCard('div', title);
      updateCard(card, { state: '', lines: [purpose] });
      $(row).append(card);
      this.actorCards.set(actor, card);
    };

    const isPresent = actor => simulation.swarm.has_validators || !['coordinator', 'validator'].includes(actor);
    for (const [actor, labels] of Object.entries(ACTORS).filter(([actor]) => isPresent(actor))) {
      add(['', 'directory', 'failover-supervisor'].includes(actor) ? 'session-actors' : 'other-actors', actor, labels);
      if (actor === '') add('session-actors', 'session', ['session', 'orders updates']);
    }
  }

  connectControls() {
    $('play').onclick = () => {
      if (this.frame === undefined) this.play();
      else this.pause();
    };
    $('step').onclick = () => this.step(1);
    $('step-back').onclick = () => this.step(-1);

    const describeSpeed = speed => (speed >= 1 ? `${speed}× speed` : `1/${(1 / speed).toLocaleString('en')} speed`);
    $('speed').append(...SPEEDS.map(speed => new Option(describeSpeed(speed), speed, false, speed === this.speed)));
    $('speed').onchange = () => {
      this.speed = Number($('speed').value);
      this.render();
    };

    const step = 10 ** Math.floor(Math.log10(Math.max(1, report.to / 200)));
    Object.assign($('scrubber'), { step, max: step * Math.ceil(report.to / step) });
    $('scrubber').oninput = () => this.seek(Math.min(report.to, $('scrubber').valueAsNumber));
  }

  /** Returns the messages that have arrived within the travel time. Each is shown from its arrival on. */
  travelling() {
    const period = TRAVEL_TIME * this.speed;
    const first = countUntil(simulation.messages, this.time - period);
    const recent = simulation.messages.slice(first, countUntil(simulation.messages, this.time));
    return recent.map((message, offset) => ({
      message,
      index: first + offset,
      progress: (this.time - message.at) / period,
    }));
  }

  render() {
    const { time } = this;
    const isPlaying = this.frame !== undefined;
    const label = isPlaying ? 'Pause' : time >= report.to ? 'Replay' : 'Play';
    if ($('play').textContent !== label) $('play').textContent = label;
    $('now').textContent = formatTime(time, isPlaying ? 3 : 6);
    $('scrubber').value = time;
    $('scrubber').setAttribute('aria-valuetext', formatTime(time, 5));
    moveCursor(time);

    const current = simulation.messages[this.stepped];
    const traffic = current ? { current } : { travelling: this.travelling() };
    this.cards.show(time);
    drawStage($('stage'), this.cards.cardOf, { ...traffic, broken: brokenLinks(time) });
    if (this.openNode) this.renderInspector(traffic);

    $('caption').setAttribute('aria-live', isPlaying ? 'off' : 'polite');
    $('caption').textContent = current ? describeMessage(current) : this.describeLatestEvents();
    settings.onChange?.(this);
  }

  describeLatestEvents() {
    const { messages, omitted_messages: omitted } = simulation;
    const recent = this.events.slice(0, countUntil(this.events, this.time)).slice(-LISTED_EVENTS);
    const sentences = recent.map(({ at, text }) => `${formatTime(at, 4)}: ${text}.`);
    const isUnrecorded = omitted > 0 && (this.time < messages[0].at || this.time > messages.at(-1).at);
    return [
      sentences.join(' ') || 'Open a node to see its actors.',
      isUnrecorded ? `The report has ${plural(messages.length, 'message')}, and none for this time.` : '',
    ].join(' ');
  }

  renderInspector(traffic) {
    const cardOf = party =>
      nodeOf(party) === this.openNode && (this.actorCards.get(actorOf(party)) ?? this.actorCards.get('session'));
    drawStage($('actor-stage'), cardOf, traffic);

    const { messages } = simulation;
    const rows = [];
    let index = this.stepped ?? countUntil(messages, this.time) - 1;
    for (; index >= 0 && rows.length < LISTED_MESSAGES; index--) {
      const message = messages[index];
      if (![message.from, message.to].some(party => nodeOf(party) === this.openNode)) continue;

      const text = describeMessage(message).replaceAll(`${this.openNode}/`, '');
      rows.unshift(element('li', {}, element('time', {}, formatTime(message.at, 6)), element('span', {}, text)));
    }
    $('actor-messages').replaceChildren(...rows);
  }
}
