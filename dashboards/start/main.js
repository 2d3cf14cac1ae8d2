'use strict';
// Entry point: routes the URL to a session, connects the session to the views, and shows its status.

const picture = new Picture($('picture')), chart = new Chart($('chart')), snippets = new Snippets();
const editor = new Editor(picture, edit => {
  if (!editor.session) return;
  if (edit.error) {
    if (edit.error.code === 'session-ended') return showEnd(edit.error.detail);
    if (!isPermitted('change')) editor.disable();
    return showError('Update failed.', toSentence(edit.error.message));
  }
  if (edit.index !== undefined || edit.entries) snippets.show(session.name, edit);
  owned.editedVersion = session.settledVersion;
  saveOwnedSession();
});

/** The displayed session. */
let session;
/** Its `session_opened` frame, extended with the current `method`, the `strategy` and the `solvedHeadline`. */
let sessionInfo;
/** Set if this page opened the session or enabled editing: its `id`, its `example`, the edits and their `editedVersion`. */
let owned;
/** The system versions of the picture's layout (`shown`) and of the latest replacement (`required`). */
let layoutVersions;

// ---- Status ----

/** The arguments of the last `setSessionStatus`. */
let sessionStatus;

/** Shows the status of the session and saves it, so that it can be restored after a temporary error. */
function setSessionStatus(...status) {
  sessionStatus = status;
  showStatus(...status);
}

function restoreSessionStatus() {
  if (sessionStatus) showStatus(...sessionStatus);
}

const describeBound = ({ kind, absolute }) => ({
  proven: `Error at most ${formatBound(absolute)} (proven).`,
  estimated: `Error about ${formatBound(absolute)} (estimated).`,
  none: 'No error bound is available.',
})[kind];

/** The updates of the last three seconds, as `{ time, count }`. */
const recentUpdates = [];

function renderStats() {
  while (recentUpdates.length && session.serverTime() - recentUpdates[0].time > 3000) recentUpdates.shift();
  const rate = recentUpdates.reduce((sum, { count }) => sum + count, 0) / 3;
  const stats = {
    unknowns: formatCount(session.x.length),
    'updates/s': formatNumber(rate, 2),
    strategy: sessionInfo.strategy ?? sessionInfo.method,
  };
  $('stats').replaceChildren(...Object.entries(stats).map(([name, value]) =>
    createElement('div', {}, createElement('dt', {}, name), createElement('dd', {}, value))));
}

let pendingBoundRefresh;

/** Fetches and shows the error bound, which can improve after the solve. Calls within 50 ms share one request. */
function refreshErrorBound() {
  return pendingBoundRefresh ??= new Promise(resolve => setTimeout(resolve, 50)).then(async () => {
    pendingBoundRefresh = null;
    const info = sessionInfo, headline = info?.solvedHeadline;
    if (!headline) return {};
    const solution = await (await apiFetch(`${session.path}/solution?indices=0`)).json();
    if (info !== sessionInfo || headline !== info.solvedHeadline) return {};
    if (solution.settled) setSessionStatus(headline, solution.error_bound && describeBound(solution.error_bound));
    return solution;
  });
}

/** Shows that the session is over, and removes its solution, which is no longer current. */
function showEnd(detail, headline = 'Session ended.') {
  session?.end();
  sessionInfo = null;
  editor.reset();
  picture.clear();
  setSessionStatus(headline, toSentence(detail), 'error');
  $('live').classList.add('ended');
  $('reopen').hidden = !canReopen();
}

/** Hides the controls that the user cannot use. Each element declares its requirement in `data-requires`. */
function updateControls() {
  const unavailable = ['read', 'change', 'solve'].filter(permission => !isPermitted(permission));
  if (access.link || !isPermitted('read')) unavailable.push('list');
  if (access.link) unavailable.push('snippets');
  // A session that is already displayed stays visible while the page prompts for another key.
  if (!$('sign-in').hidden && !picture.positions) unavailable.push('all');
  document.body.dataset.unavailable = unavailable.join(' ');
  $('sign-out').hidden = !access.key || Boolean(access.link);
  $('link-notice').hidden = !access.link;
}

// ---- Frames ----

const frameHandlers = {
  session_opened(frame) {
    sessionInfo = frame;
    editor.matrixNorm = frame.analysis.norm_infinity;
    if (!owned?.example) $('caption').textContent = toSentence(frame.reasons[0]);
    if (owned && !owned.example) $('upload-message').textContent = frame.warnings.map(warning => toSentence(warning.detail)).join(' ');
    setSessionStatus('Solving…');
  },
  iteration_update({ timestamp, iteration, residual_norm, relative_residual, error_bound, converged, strategy }) {
    chart.add(Date.parse(timestamp), iteration, residual_norm, error_bound?.absolute);
    if (strategy) sessionInfo.strategy = strategy.name;
    const headline = strategy ? `Re-solved in ${formatDuration(strategy.elapsed_ms)}.` : 'Re-solved.';
    sessionInfo.solvedHeadline = converged ? headline : null;
    if (converged) setSessionStatus(headline, describeBound(error_bound));
    else if (!error_bound) {
      // Only the frames of the initial solve have no error bound.
      setSessionStatus('Solving…', `Relative residual ${formatNumber(relative_residual, 2)} after ${formatCount(iteration)} iterations.`);
    }
  },
  async convergence_signal({ timestamp, converged, system_version, settled_version }) {
    // With validators, the signal can be for an earlier version.
    if (!converged || settled_version < system_version || sessionInfo.solvedHeadline) return;
    sessionInfo.solvedHeadline = 'Solved.';
    const { iteration, residual_norm, error_bound } = await refreshErrorBound();
    // A few iterations make no useful convergence plot. A point with a bound switches the chart to the time axis.
    if (iteration < 5) chart.add(Date.parse(timestamp), iteration, residual_norm, error_bound?.absolute);
  },
  system_replaced({ system_version, unknowns }) {
    $('caption').textContent = `The system was replaced by one with ${formatCount(unknowns)} unknowns.`;
    sessionInfo.solvedHeadline = sessionInfo.strategy = null;
    setSessionStatus('Solving…');
    if (owned && system_version > (owned.editedVersion ?? -1)) {
      // The edits belong to the previous system, so they cannot be undone.
      editor.reset();
      saveOwnedSession();
    }
    if (system_version <= layoutVersions.shown) return updateEditor();
    if (unknowns !== picture.unknowns) picture.clear();
    if (session.follow === 'all') session.select(unknowns);
    return refreshLayout(system_version);
  },
  restored({ system_version }) {
    // A stream does not report the replacements of earlier epochs, and a failover can undo one.
    const unknowns = session.x.length, isResized = picture.positions && unknowns !== picture.unknowns;
    if (isResized && system_version > layoutVersions.shown) return frameHandlers.system_replaced({ system_version, unknowns });
  },
  prepared() { return sessionInfo.solvedHeadline && refreshErrorBound(); },
  costs_accepted({ timestamp, updates }) { recentUpdates.push({ time: Date.parse(timestamp), count: updates }); },
  method_changed({ to }) { sessionInfo.method = to; },
  error({ problem }) { setSessionStatus('Solve failed.', toSentence(problem.detail), 'error'); },
  end({ reason, detail }) {
    if (!isFinal(reason) || reason === 'converged') return;
    showEnd(detail, reason === 'unknown' ? 'Session not found.' : undefined);
    // Reopen automatically if the tab was hidden for too long or no server has the session any more.
    if (canReopen() && ['subscriber_disconnected', 'lost', 'unknown'].includes(reason)) return reportErrors(reopenSession);
  },
};

// ---- The picture ----

/** Draws the session's x, if it is complete and the picture has its size. */
function drawSolution() {
  if (!session.hasSolution || session.x.length !== picture.unknowns) return;
  picture.setSolution(session.x);
  editor.render();
}

/** Fetches the layout of a session. A session that has converged and ended has none, so its x is drawn as a profile. */
async function fetchLayout({ path }) {
  try {
    return await (await apiFetch(`${path}/picture`)).json();
  } catch (error) {
    if (!['session-ended', 'solution-not-ready', 'busy'].includes(error.code)) throw error;
    const { end_reason, unknowns, system_version } = await (await apiFetch(path)).json();
    if (end_reason === 'converged') return { kind: 'profile', edges: [], unknowns, system_version };
    if (isFinal(end_reason)) throw error;
  }
}

/** Loads layouts, one at a time, until the picture shows the system at `version` or later. */
async function refreshLayout(version) {
  const current = session, versions = layoutVersions;
  versions.required = Math.max(versions.required, version);
  if (versions.isLoading) return;
  versions.isLoading = true;
  try {
    while (session === current && versions.shown < versions.required) {
      const layout = await fetchLayout(current);
      if (session !== current || $('live').classList.contains('ended')) return;
      if (layout) showLayout(layout);
      if (versions.shown < versions.required) await new Promise(resolve => setTimeout(resolve, Math.max(500, pollDelayMs())));
    }
  } catch (error) {
    if (session === current) throw error;
  } finally {
    versions.isLoading = false;
  }
}

function showLayout(layout) {
  const selected = picture.unknowns === layout.unknowns ? picture.selected : null;
  layoutVersions.shown = layout.system_version;
  picture.setStructure(layout);
  session.select(layout.unknowns, picture.indices);
  const node = picture.positions[selected] ? selected : picture.positions.length + (picture.columns ?? 0) >> 1;
  if (node !== selected) snippets.show(session.name, { index: picture.indexOf(node), delta: 0.5 });
  editor.select(node);
  updateEditor();
  drawSolution();
}

/** Enables the editor if the user has chosen to edit this session, and otherwise offers to. */
function updateEditor() {
  if (owned && isPermitted('change')) editor.enable(session, owned);
  $('enable-editing').hidden = Boolean(owned) || !session.isLive;
  editor.render();
}

// ---- Sessions and routing ----

const describeEnd = reason => ({ reason, detail: `reason: ${reason.replaceAll('_', ' ')}` });
const NOT_FOUND = { reason: 'unknown', detail: 'it was deleted, has expired, or never existed on this server' };

/** Counts the calls of `showSession`, so that only the latest one takes effect. */
let showCount = 0;

/** Removes the displayed session, and labels the page with the `name` of the next one. */
function clearSession(name) {
  session?.end();
  session = sessionInfo = sessionStatus = null;
  layoutVersions = { shown: -1, required: -1 };
  recentUpdates.length = 0;
  editor.reset();
  picture.clear();
  $('live').classList.remove('ended');
  $('reopen').hidden = $('enable-editing').hidden = true;
  $('editor').hidden = $('share').hidden = $('snippets').hidden = false;
  showName(name);
}

function showName(name) {
  $('session-name').textContent = owned?.example ? '' : formatName(name);
  snippets.show(name, { index: 0, delta: 0.5 });
}

/** Displays the session with this name or internal ID. One that another client opened is read-only by default. */
async function showSession(name) {
  const count = ++showCount;
  clearSession(name);
  const status = await apiFetch(`/api/v1/sessions/${name}`).then(response => response.json(), error => {
    if (error.status !== 404) throw error;
  });
  if (count !== showCount) return;
  if (!status) return frameHandlers.end(NOT_FOUND);
  if (!access.link) owned ??= findOwned(({ id }) => id === status.internal_id);
  showName(status.session_id);
  $('snippets').hidden = !status.live;
  const example = examples[owned?.example];
  for (const link of document.querySelectorAll('nav a')) {
    if (example && link.hash === `#${owned.example}`) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
  $('caption').textContent = example?.caption ?? '';
  if (isFinal(status.end_reason) && status.end_reason !== 'converged') return frameHandlers.end(describeEnd(status.end_reason));
  const newSession = session = new Session(status, {
    onFrame: frame => {
      reportErrors(async () => frameHandlers[frame.type]?.(frame));
      if (sessionInfo) renderStats();
    },
    onSolution: drawSolution,
    onConnect: () => {
      restoreSessionStatus();
      // Repeats a request for the layout that has failed.
      reportErrors(() => refreshLayout(0));
    },
    onDisconnect: reconnect,
  });
  chart.reset(() => newSession.serverTime());
  await refreshLayout(0);
}

/** Shows why the connection was lost and schedules a reconnect, unless the session has ended or access is denied. */
async function reconnect({ wasOpen, error }) {
  const disconnected = session;
  try {
    if (error) throw error;
    const { end_reason } = await (await apiFetch(disconnected.path)).json();
    if (session !== disconnected) return;
    if (isFinal(end_reason) && end_reason !== 'converged') return frameHandlers.end(describeEnd(end_reason));
    if (!wasOpen && !end_reason) {
      const controller = new AbortController();
      await apiFetch(`${disconnected.path}/stream?follow=progress`, { signal: controller.signal });
      controller.abort();
      // The server accepts an HTTP stream and the rate limit is not exhausted, so something else blocked the WebSocket.
      if (access.remainingRequests > 2) {
        showError('WebSocket connection failed.', 'This page requires WebSockets. Check that no proxy or firewall blocks them.');
      }
    }
  } catch (error) {
    if (session !== disconnected) return;
    if (error.status === 404) return frameHandlers.end(NOT_FOUND);
    // Retrying with the same credentials cannot succeed. Submitting the sign-in form reconnects.
    if (error.status === 401 || error.requiredPermission) return;
    showUnreachable();
  }
  setTimeout(() => session === disconnected && disconnected.connect(), access.remainingRequests > 2 ? 2000 : 10_000);
}

/** Opens and displays a session, either for the named example or for `files` and `options`. */
async function startSession(example, files, options) {
  showStatus('Solving…');
  const id = await openSession(files ?? await examples[example].loadFiles(), options).catch(error => {
    if (error.status !== 401) showStatus('Solve failed.');
    throw error;
  });
  owned = { id, example, reopen: () => startSession(example, files, options) };
  editor.reset();
  saveOwnedSession();
  if (!example) history.pushState(null, '', `#session=${id}`);
  scrollTo({ top: 0 });
  await showSession(id);
}

const canReopen = () => Boolean(owned?.reopen || owned?.example);

/** Opens a new session for the system that this page opened last. */
const reopenSession = () => owned.reopen ? owned.reopen() : startSession(owned.example);

/** Saves the session ID and the edits, so that the page resumes the session after a reload. */
function saveOwnedSession() {
  sessionStorage.setItem('owned', JSON.stringify(Object.assign(owned, editor.savedEdits())));
}

/** Returns the current or the saved value of `owned`, if it satisfies `matches`. */
const findOwned = matches => [owned, JSON.parse(sessionStorage.getItem('owned'))].find(it => it && matches(it));

/** Displays the example or session that the URL fragment names. */
async function route() {
  const fragment = location.hash.slice(1), [, id, link] = fragment.match(/^session=(\w[\w.-]*)(?:&link=([\w-]+))?$/) ?? [];
  if (!id && fragment.startsWith('session=')) {
    showCount++;
    owned = undefined;
    clearSession('');
    return showEnd('a name has only letters, digits and the characters “_”, “.” and “-”', 'Invalid session name.');
  }
  if (fragment && !id && !examples[fragment]) return;
  access.link = link;
  updateControls();
  const example = id ? undefined : fragment || 'ieee118';
  owned = link ? undefined : findOwned(it => id ? it.id === id : it.example === example);
  if (id || owned) return showSession(id ?? owned.id);
  await startSession(example).catch(error => {
    if (error.requiredPermission !== 'solve') throw error;
    return showActiveSession();
  });
}

/** Displays a recently active session. This is the fallback for a key without the `solve` permission. */
async function showActiveSession() {
  const { sessions } = await (await apiFetch('/api/v1/sessions')).json();
  const lastActivity = ({ last_activity }) => Date.parse(last_activity) || 0;
  const [active] = sessions.filter(({ state }) => state !== 'ended').sort((a, b) => lastActivity(b) - lastActivity(a));
  $('editor').hidden = !active;
  if (!active) return showStatus('No active sessions.', 'This API key does not have permission to open one.');
  history.replaceState(null, '', `#session=${active.session_id}`);
  await showSession(active.session_id);
}

/** Runs an async task and shows its error, except for 401 and 404, which `promptForKey` and `reconnect` handle. */
const reportErrors = task => task().catch(error => {
  if ([401, 404].includes(error.status)) return;
  if (error.code === 'session-ended') return showEnd(error.detail);
  if (error.requiredPermission !== 'read') return showError('Request failed.', toSentence(error.message));
  // A key without `read`, such as a meter's, can still be used with the client code.
  showStatus('No read permission.', 'This API key cannot view sessions. Use it from a client program.');
});

// ---- Startup ----

initUpload((files, options) => startSession(undefined, files, options));
initSessionList(name => {
  // A name that is already in the URL may have been given to a new session.
  if (location.hash !== `#session=${name}`) history.pushState(null, '', `#session=${name}`);
  scrollTo({ top: 0 });
  reportErrors(route);
});
$('reopen').addEventListener('click', () => reportErrors(reopenSession));
$('enable-editing').addEventListener('click', () => {
  owned = { id: session.id };
  updateEditor();
});
$('sign-in').addEventListener('submit', event => {
  event.preventDefault();
  const canResume = picture.positions && !access.link;
  setKey($('api-key').value.trim());
  reportErrors(async () => canResume ? session.connect() : route());
  reportErrors(refreshSessionList);
});
$('sign-out').addEventListener('click', () => {
  setKey(null);
  location.reload();
});
$('use-key').addEventListener('click', () => { location.hash = location.hash.replace(/&link=.*/, ''); });
$('share').addEventListener('click', () => reportErrors(async () => {
  // A user who arrived by a signed link shares that same link.
  const { url, expires_at } = access.link ? { url: location.href } : await createLink(session.id);
  await copyToClipboard($('share'), url, expires_at ? 'Link copied (valid for 1 hour)' : 'Link copied');
}));
addEventListener('hashchange', () => reportErrors(route));
// The server limits concurrent streams per caller, so a hidden tab closes its connection.
document.addEventListener('visibilitychange', () => document.hidden ? session?.close() : session?.connect());
let lastListRefresh = 0;
setInterval(() => {
  if (document.hidden) return;
  if (sessionInfo) renderStats();
  const isDue = performance.now() - lastListRefresh > 4 * pollDelayMs();
  const isInView = $('sessions').getBoundingClientRect().top < innerHeight;
  if (!isDue || !isInView || !$('sign-in').hidden) return;
  lastListRefresh = performance.now();
  refreshSessionList().catch(error => error.status || showUnreachable());
}, 2000);
reportErrors(route);
reportErrors(refreshSessionList);
