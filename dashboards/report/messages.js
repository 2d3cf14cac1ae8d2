// The messages of a simulation: a sequence diagram on a wide screen, and a list on a narrow one.

const PAGE_LENGTH = 25;
const MAX_RELEVANT = 12;
const LEAD_UP = 6;

/** The time from which messages are shown, or null for those that led to the violation. */
let position = failure ? null : { at: Math.max(0, (simulation?.messages.find(({ to }) => !to)?.at ?? 0) - 1) };

function visibleMessages() {
  if ($('actors').checked) return simulation.messages;
  const node = name => (name?.startsWith('node-') ? name.split('/')[0] : name);
  return simulation.messages
    .map(message => ({ ...message, from: node(message.from), to: node(message.to) }))
    .filter(message => message.from !== message.to);
}

/** Returns whether a message names the most specific subject of the violation: a solution, an update or a version. */
function isRelevant({ text, values }) {
  const named = [/\bx [0-9a-f]{6}\b/g, /\bupdate \d+/g, /\bversion \d+/g]
    .map(pattern => failure?.detail.match(pattern))
    .find(Boolean);
  return (
    !text.startsWith('Status') &&
    (named ?? []).some(subject => new RegExp(`\\b${subject}\\b`).test(`${text} ${values}`))
  );
}

/** Returns the indices of the last messages before the violation, and of the relevant ones and the notes, in context. */
function leadUp(messages) {
  const before = messages.filter(({ at }) => at <= failure.at).map((_, index) => index);
  const ends = list =>
    list.length > MAX_RELEVANT ? [...list.slice(0, MAX_RELEVANT / 2), ...list.slice(-MAX_RELEVANT / 2)] : list;
  const anchors = [
    ...ends(before.filter(i => isRelevant(messages[i]))),
    ...ends(before.filter(i => !messages[i].to || messages[i].text.startsWith('Acquired'))),
  ];
  return before.filter(
    index => index >= before.length - LEAD_UP || anchors.some(anchor => index >= anchor - 1 && index <= anchor + 4),
  );
}

function messageRow(message, parties) {
  const { at, from, to, text, values } = message;
  const start = parties.indexOf(from);
  const end = parties.indexOf(to ?? from);
  const arrow = element('i', {
    style: `--left: ${Math.min(start, end)}; --width: ${Math.abs(end - start)}`,
    class: end < start ? 'leftward' : '',
  });

  return element(
    'li',
    { class: `${to ? '' : 'note'} ${isRelevant(message) ? 'relevant' : ''}` },
    element('time', {}, formatTime(at, 5)),
    element('span', { class: 'lifelines' }, arrow),
    element(
      'span',
      {},
      element('span', { class: 'route' }, to ? `${from} → ${to} ` : `${from} `),
      to ? text : `${from.split('/')[0]} ${nameFaults(text)}`,
      values && element('span', { class: 'muted' }, ` · ${values}`),
    ),
  );
}

function renderMessages() {
  const messages = visibleMessages();
  const last = Math.max(0, messages.length - PAGE_LENGTH);
  const first = position && Math.min(last, position.index ?? messages.filter(({ at }) => at < position.at).length);
  const shown = position
    ? messages.slice(first, first + PAGE_LENGTH).map((_, index) => first + index)
    : leadUp(messages);

  const rank = name => (name.startsWith('client') ? 0 : name === 'store' ? 2 : 1);
  const parties = [...new Set(shown.flatMap(index => [messages[index].from, messages[index].to]))]
    .filter(Boolean)
    .sort((a, b) => rank(a) - rank(b) || a.localeCompare(b));
  $('messages-section').style.setProperty('--parties', parties.length);
  $('parties').replaceChildren(
    element('div', {}, ...parties.map(name => element('span', {}, name.replaceAll('/', '/\u200b')))),
  );

  const rows = shown.flatMap((index, row) => {
    const skipped = index - (shown[row - 1] ?? -1) - 1;
    return [
      !position && skipped > 0 && element('li', { class: 'gap' }, `${plural(skipped, 'other message')}`),
      messageRow(messages[index], parties),
    ];
  });
  const violation =
    !position && element('li', { class: 'violation' }, `${formatTime(failure.at, 5)}: ${failure.detail}`);
  $('messages').replaceChildren(...[...rows, violation].filter(Boolean));

  $('messages-title').textContent = position ? 'Messages' : 'Messages that led to the violation';
  $('messages-hint').textContent = [
    position
      ? `Messages ${(first + 1).toLocaleString('en')} to ${(first + shown.length).toLocaleString('en')} of ${messages.length.toLocaleString('en')}.`
      : 'The faults, the takeovers and the last messages. Those that name the same solution, update or version as the violation are highlighted.',
    simulation.omitted_messages &&
      `The report omits ${plural(simulation.omitted_messages, 'message')}; weir replay prints them.`,
  ]
    .filter(Boolean)
    .join(' ');

  const current = first ?? Math.max(0, (shown.at(-1) ?? 0) - LEAD_UP + 1);
  for (const [id, index, isAtEnd] of [
    ['earlier', current - PAGE_LENGTH, first === 0],
    ['later', current + PAGE_LENGTH, first === last],
  ]) {
    $(id).disabled = isAtEnd;
    $(id).onclick = () => showMessages({ index: Math.max(0, index) });
  }

  $('actors').onchange = () => showMessages(position && { at: messages[first]?.at ?? 0 });
  $('relevant').hidden = !failure || !position;
  $('relevant').onclick = () => showMessages(null);
}

function showMessages(from) {
  position = from;
  renderMessages();
}
