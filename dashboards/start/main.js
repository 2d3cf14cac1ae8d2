// What is looked at, and what is said of it.

const picture = new Picture($('picture')), chart = new Chart($('chart')), code = new Code();
const hand = new Hand(picture, deed => {
  if (deed.error) {
    if (!may('change')) letGo();
    return say('That was not done.', sentence(deed.error.message), true);
  }
  if (deed.index !== undefined || deed.entries) code.show(session.id, deed);
  remember();
});

/** The session that is shown, and its first frame. */
let session, opened;
/** Where this page has opened it: its id, the example that it began with, and what was changed by hand. */
let own;

// ---- what is said ----

/** Says it in large letters, and to those who listen when it has held for a moment. */
function say(first, then = '', isWrong = false) {
  $('verdict').replaceChildren(make('strong', {}, first), ' ', make('span', {}, then));
  $('verdict').classList.toggle('wrong', isWrong);
  clearTimeout(say.pause);
  say.pause = setTimeout(() => { $('told').textContent = `${first} ${then}`; }, 800);
}

/** Says how the system stands; while the server is away that is kept for when it is back. */
function tell(...words) {
  tell.last = words;
  say(...words);
}

const sayLost = () => say('The server does not answer.', 'This page goes on when it is back.', true);

const sayBound = ({ kind, absolute }) => ({
  proven: `Error below ${bound(absolute)}, proven.`,
  estimated: `Error about ${bound(absolute)}, estimated.`,
  none: 'How far it is off is not known.',
})[kind];

const changes = [];

/** Unknowns, changes a second over the last three, and who works. */
function tellFacts() {
  while (changes.length && session.now() - changes[0].at > 3000) changes.shift();
  const rate = changes.reduce((sum, change) => sum + change.updates, 0) / 3;
  const facts = { unknowns: count(opened.analysis.order), 'changes a second': short(rate, 2), strategy: opened.strategy ?? opened.method };
  $('facts').replaceChildren(...Object.entries(facts).map(([name, fact]) => make('div', {}, make('dt', {}, name), make('dd', {}, fact))));
}

/** Tells the bound that is known by now: more may be proven than when the system was solved. Asks once for a while. */
function sharpen() {
  return sharpen.asked ??= new Promise(resolve => setTimeout(resolve, 50)).then(async () => {
    sharpen.asked = null;
    const { verdict } = opened, solution = await (await ask(`${session.path}/solution?indices=0`)).json();
    if (solution.settled && solution.error_bound && verdict === opened.verdict) tell(verdict, sayBound(solution.error_bound));
    return solution;
  });
}

/** From now on the session is only looked at. */
function letGo() {
  hand.session = null;
  hand.show();
}

// ---- what a session tells ----

const hear = {
  session_opened(frame) {
    opened = frame;
    hand.norm = frame.analysis.norm_infinity;
    if (!own?.example) $('about').textContent = `${count(frame.analysis.order)} unknowns. ${sentence(frame.reasons[0])}`;
    if (own && !own.example) $('refusal').textContent = frame.warnings.map(warning => sentence(warning.detail)).join(' ');
    tell('Solving.');
  },
  iteration_update({ timestamp, iteration, residual_norm, relative_residual, error_bound, converged, strategy }) {
    chart.add(Date.parse(timestamp), iteration, residual_norm, error_bound?.absolute);
    if (strategy) opened.strategy = strategy.name;
    opened.verdict = converged ? strategy ? `Solved again after ${time(strategy.elapsed_ms)}.` : 'Solved again.' : null;
    if (converged) tell(opened.verdict, sayBound(error_bound));
    // Only the states of a first solve have no bound.
    else if (!error_bound) tell('Solving.', `Relative residual ${short(relative_residual, 2)} after ${count(iteration)} iterations.`);
  },
  async convergence_signal({ timestamp, converged }) {
    if (!converged || opened.verdict) return;
    opened.verdict = 'Solved.';
    const { iteration, residual_norm, error_bound } = await sharpen();
    // A short course is not worth watching.
    if (iteration < 5) chart.add(Date.parse(timestamp), iteration, residual_norm, error_bound?.absolute);
  },
  prepared() { return opened.verdict && sharpen(); },
  costs_accepted({ timestamp, updates }) { changes.push({ at: Date.parse(timestamp), updates }); },
  method_changed({ to }) { opened.method = to; },
  error({ problem }) { tell('Not solved.', sentence(problem.detail), true); },
  end({ reason, detail }) {
    if (['draining', 'evicted'].includes(reason)) return;
    const canBegin = Boolean(own?.again || own?.example);
    // It was out of sight for too long, or no server has it any more.
    if (canBegin && ['subscriber_disconnected', 'lost', 'unknown'].includes(reason)) return attempt(beginAgain);
    if (reason !== 'converged') tell('This session has ended.', sentence(detail), true);
    letGo();
    $('take').hidden = true;
    $('again').hidden = !canBegin;
  },
};

// ---- what is looked at ----

/** Shows a session. What others have opened is changed only when that is asked for. */
async function look(id) {
  session?.close();
  changes.length = 0;
  tell.last = null;
  hand.forget();
  picture.clear();
  $('again').hidden = true;
  $('hand').hidden = $('share').hidden = false;
  const example = examples[own?.example], isShown = () => session === shown;
  for (const link of document.querySelectorAll('nav a')) {
    if (example && link.hash === `#${own.example}`) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
  $('about').textContent = example?.about ?? '';
  const shown = session = new Session(id, {
    frame: frame => {
      if (!isShown()) return;
      attempt(async () => hear[frame.type]?.(frame));
      tellFacts();
    },
    x: x => {
      if (!isShown() || !picture.places) return;
      picture.take(x);
      hand.show();
    },
    back: () => { if (isShown() && tell.last) say(...tell.last); },
    lost: how => { if (isShown()) recover(how); },
  });
  chart.show(() => shown.now());
  const structure = await (await ask(`${session.path}/picture`)).json();
  if (!isShown()) return;
  picture.show(structure);
  const middle = picture.places.length + (picture.columns ?? 0) >> 1;
  code.show(id, { index: picture.index(middle), added: 0.5 });
  if (own && may('change')) hand.take(session, own);
  $('take').hidden = Boolean(own);
  if (session.x) picture.take(session.x);
  hand.select(middle);
}

/** The connection to the session has ended: says why, and goes on as soon as it can. */
async function recover({ isOpen, error }) {
  const lost = session;
  try {
    if (error) throw error;
    const { end_reason } = await (await ask(lost.path)).json();
    if (end_reason && end_reason !== 'draining') {
      return hear.end({ reason: end_reason, detail: `the reason: ${end_reason.replaceAll('_', ' ')}` });
    }
    if (!isOpen && !end_reason) {
      const listener = new AbortController();
      await ask(`${lost.path}/stream`, { signal: listener.signal });
      listener.abort();
      // Where a stream is let through and requests are left, it is not the server that refuses a socket.
      if (access.left > 2) say('This page needs WebSockets.', 'Something between it and the server does not let them through.', true);
    }
  } catch (error) {
    if (error.status === 404) return hear.end({ reason: 'unknown', detail: 'the server does not know it' });
    // A key is asked for. With that the session goes on.
    if (error.status === 401 || error.needs) return;
    sayLost();
  }
  setTimeout(() => session === lost && lost.follow(), access.left > 2 ? 2000 : 10_000);
}

/** Opens an example, or files with these options. */
async function begin(example, files, options) {
  say('Solving.');
  const id = await open(files ?? await examples[example].files(), options).catch(error => {
    if (error.status !== 401) say('Not solved.');
    throw error;
  });
  own = { id, example, again: () => begin(example, files, options) };
  hand.forget();
  remember();
  if (!example) history.pushState(null, '', `#session=${id}`);
  scrollTo({ top: 0 });
  await look(id);
}

/** A page that is loaded again goes on with its session. */
function remember() {
  if (own) sessionStorage.setItem('own', JSON.stringify({ ...own, ...hand.changes() }));
}

/** Shows what the address names. */
async function route() {
  const name = location.hash.slice(1), [, id, link] = name.match(/^session=([\w-]+)(?:&link=([\w-]+))?$/) ?? [];
  if (name && !id && !examples[name]) return;
  access.link = link;
  offer();
  const example = id ? undefined : name || 'ieee118';
  const candidates = link ? [] : [own, JSON.parse(sessionStorage.getItem('own'))];
  own = candidates.find(own => own && (id ? own.id === id : own.example === example));
  if (id || own) return look(id ?? own.id);
  await begin(example).catch(error => {
    if (error.needs !== 'solve') throw error;
    return lookAtOthers();
  });
}

/** For whoever may open nothing. */
async function lookAtOthers() {
  const { sessions } = await (await ask('/api/v1/status')).json();
  const latest = sessions.findLast(({ state }) => state !== 'ended');
  $('hand').hidden = !latest;
  if (!latest) return say('There is nothing to see.', 'This key does not open systems, and nobody else has one open.');
  history.replaceState(null, '', `#session=${latest.session_id}`);
  await look(latest.session_id);
}

/** Opens once more what this page had opened. */
const beginAgain = () => own.again ? own.again() : begin(own.example);

/** What goes wrong is said; a session that is not there is looked for when its connection ends. */
const attempt = work => work().catch(error => {
  if ([401, 404].includes(error.status)) return;
  if (error.needs !== 'read') return say('That was not done.', sentence(error.message), true);
  // Such as that of a meter.
  say('This key is for programs.', 'It does not allow to look at systems.');
  if (session) code.show(session.id, { index: 0, added: 0.5 });
});

takeSystems((files, options) => begin(undefined, files, options));
$('again').addEventListener('click', () => attempt(beginAgain));
$('take').addEventListener('click', () => {
  own = { id: session.id };
  $('take').hidden = true;
  hand.take(session, own);
  hand.show();
});
$('enter').addEventListener('submit', event => {
  event.preventDefault();
  const canGoOn = picture.places && !access.link;
  useKey($('key').value.trim());
  attempt(async () => canGoOn ? session.follow() : route());
  attempt(listSessions);
});
$('forget').addEventListener('click', () => {
  useKey(null);
  location.reload();
});
$('own-key').addEventListener('click', () => { location.hash = `session=${session.id}`; });
$('share').addEventListener('click', () => attempt(async () => {
  // Who has no key but a link can pass that on.
  const { url, expires_at } = access.link ? { url: location.href } : await share(session.id);
  await copyFor($('share'), url, expires_at ? 'Link copied, good for an hour' : 'Link copied');
}));
addEventListener('hashchange', () => attempt(route));
// A caller may have few streams at a time: a page that nobody sees keeps none.
document.addEventListener('visibilitychange', () => document.hidden ? session?.close() : session?.follow());
let listed = 0;
setInterval(() => {
  if (document.hidden) return;
  if (opened) tellFacts();
  const isDue = performance.now() - listed > 4 * rest(), isSeen = $('others').getBoundingClientRect().top < innerHeight;
  if (!isDue || !isSeen || !$('enter').hidden) return;
  listed = performance.now();
  listSessions().catch(error => error.status || sayLost());
}, 2000);
attempt(route);
attempt(listSessions);
