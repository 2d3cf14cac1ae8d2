'use strict';
// Entry point: routes the URL to a session, connects the session to the views, and shows its status.

const picture = new Picture($('picture')), chart = new Chart($('chart')), snippets = new Snippets();
const editor = new Editor(picture, edit => {
  if (edit.error) {
    if (!isPermitted('change')) editor.disable();
    return showError('Update failed.', toSentence(edit.error.message));
  }
  if (edit.index !== undefined || edit.entries) snippets.show(session.id, edit);
  saveOwnedSession();
});

/** The displayed session. */
let session;
/** Its `session_opened` frame, extended with the current `method`, the `strategy` and the `solvedHeadline`. */
let sessionInfo;
/** Set if this page opened the session or enabled editing: its `id`, its `example`, and the saved edits. */
let owned;

// ---- Status ----

/** The arguments of the last `setSessionStatus`. */
let sessionStatus;
let announcementTimer;

/** Shows a status message. Screen readers announce it only after it has stopped changing. */
function showStatus(headline, detail = '', severity = 'info') {
  $('status').replaceChildren(createElement('strong', {}, headline), ' ', createElement('span', {}, detail));
  $('status').classList.toggle('error', severity === 'error');
  clearTimeout(announcementTimer);
  announcementTimer = setTimeout(() => { $('status-announcement').textContent = `${headline} ${detail}`; }, 800);
}

const showError = (headline, detail) => showStatus(headline, detail, 'error');

/** Shows the status of the session and saves it, so that it can be restored after a temporary error. */
function setSessionStatus(...status) {
  sessionStatus = status;
  showStatus(...status);
}

function restoreSessionStatus() {
  if (sessionStatus) showStatus(...sessionStatus);
}

const showUnreachable = () => showError('Server unreachable.', 'This page will reconnect automatically.');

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
    unknowns: formatCount(sessionInfo.analysis.order),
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
    const { solvedHeadline } = sessionInfo, solution = await (await apiFetch(`${session.path}/solution?indices=0`)).json();
    if (solution.settled && solution.error_bound && solvedHeadline === sessionInfo.solvedHeadline) {
      setSessionStatus(solvedHeadline, describeBound(solution.error_bound));
    }
    return solution;
  });
}

// ---- Frames ----

const frameHandlers = {
  session_opened(frame) {
    sessionInfo = frame;
    editor.matrixNorm = frame.analysis.norm_infinity;
    if (!owned?.example) $('caption').textContent = `${formatCount(frame.analysis.order)} unknowns. ${toSentence(frame.reasons[0])}`;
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
  prepared() { return sessionInfo.solvedHeadline && refreshErrorBound(); },
  costs_accepted({ timestamp, updates }) { recentUpdates.push({ time: Date.parse(timestamp), count: updates }); },
  method_changed({ to }) { sessionInfo.method = to; },
  error({ problem }) { setSessionStatus('Solve failed.', toSentence(problem.detail), 'error'); },
  end({ reason, detail }) {
    if (['draining', 'evicted'].includes(reason)) return;
    const canReopen = Boolean(owned?.reopen || owned?.example);
    // Reopen automatically if the tab was hidden for too long or no server has the session any more.
    if (canReopen && ['subscriber_disconnected', 'lost', 'unknown'].includes(reason)) return reportErrors(reopenSession);
    if (reason !== 'converged') setSessionStatus('Session ended.', toSentence(detail), 'error');
    editor.disable();
    $('enable-editing').hidden = true;
    $('reopen').hidden = !canReopen;
  },
};

// ---- Sessions and routing ----

/** Displays a session. A session opened by another client is read-only until the user enables editing. */
async function showSession(id) {
  session?.close();
  recentUpdates.length = 0;
  sessionStatus = null;
  editor.reset();
  picture.clear();
  $('reopen').hidden = true;
  $('editor').hidden = $('share').hidden = false;
  const example = examples[owned?.example], isCurrent = () => session === newSession;
  for (const link of document.querySelectorAll('nav a')) {
    if (example && link.hash === `#${owned.example}`) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
  $('caption').textContent = example?.caption ?? '';
  const newSession = session = new Session(id, {
    onFrame: frame => {
      if (!isCurrent()) return;
      reportErrors(async () => frameHandlers[frame.type]?.(frame));
      renderStats();
    },
    onSolution: x => {
      if (!isCurrent() || !picture.positions) return;
      picture.setSolution(x);
      editor.render();
    },
    onConnect: () => { if (isCurrent()) restoreSessionStatus(); },
    onDisconnect: cause => { if (isCurrent()) reconnect(cause); },
  });
  chart.reset(() => newSession.serverTime());
  const structure = await (await apiFetch(`${session.path}/picture`)).json();
  if (!isCurrent()) return;
  picture.setStructure(structure);
  const middleNode = picture.positions.length + (picture.columns ?? 0) >> 1;
  snippets.show(id, { index: picture.indexOf(middleNode), delta: 0.5 });
  if (owned && isPermitted('change')) editor.enable(session, owned);
  $('enable-editing').hidden = Boolean(owned);
  if (session.x) picture.setSolution(session.x);
  editor.select(middleNode);
}

/** Shows why the connection was lost and schedules a reconnect, unless the session has ended or access is denied. */
async function reconnect({ wasOpen, error }) {
  const disconnected = session;
  try {
    if (error) throw error;
    const { end_reason } = await (await apiFetch(disconnected.path)).json();
    if (end_reason && end_reason !== 'draining') {
      return frameHandlers.end({ reason: end_reason, detail: `reason: ${end_reason.replaceAll('_', ' ')}` });
    }
    if (!wasOpen && !end_reason) {
      const controller = new AbortController();
      await apiFetch(`${disconnected.path}/stream`, { signal: controller.signal });
      controller.abort();
      // The server accepts an HTTP stream and the rate limit is not exhausted, so something else blocked the WebSocket.
      if (access.remainingRequests > 2) {
        showError('WebSocket connection failed.', 'This page requires WebSockets. Check that no proxy or firewall blocks them.');
      }
    }
  } catch (error) {
    if (error.status === 404) return frameHandlers.end({ reason: 'unknown', detail: 'the session was not found on the server' });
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

/** Opens a new session for the system that this page opened last. */
const reopenSession = () => owned.reopen ? owned.reopen() : startSession(owned.example);

/** Saves the session ID and the edits, so that the page resumes the session after a reload. */
function saveOwnedSession() {
  if (owned) sessionStorage.setItem('owned', JSON.stringify({ ...owned, ...editor.savedEdits() }));
}

/** Displays the example or session that the URL fragment names. */
async function route() {
  const fragment = location.hash.slice(1), [, id, link] = fragment.match(/^session=([\w-]+)(?:&link=([\w-]+))?$/) ?? [];
  if (fragment && !id && !examples[fragment]) return;
  access.link = link;
  updateControls();
  const example = id ? undefined : fragment || 'ieee118';
  const candidates = link ? [] : [owned, JSON.parse(sessionStorage.getItem('owned'))];
  owned = candidates.find(candidate => candidate && (id ? candidate.id === id : candidate.example === example));
  if (id || owned) return showSession(id ?? owned.id);
  await startSession(example).catch(error => {
    if (error.requiredPermission !== 'solve') throw error;
    return showNewestSession();
  });
}

/** Displays the newest active session. This is the fallback for a key without the `solve` permission. */
async function showNewestSession() {
  const { sessions } = await (await apiFetch('/api/v1/status')).json();
  const newest = sessions.findLast(({ state }) => state !== 'ended');
  $('editor').hidden = !newest;
  if (!newest) return showStatus('No active sessions.', 'This API key does not have permission to open one.');
  history.replaceState(null, '', `#session=${newest.session_id}`);
  await showSession(newest.session_id);
}

/** Runs an async task and shows its error, except for 401 and 404, which `promptForKey` and `reconnect` handle. */
const reportErrors = task => task().catch(error => {
  if ([401, 404].includes(error.status)) return;
  if (error.requiredPermission !== 'read') return showError('Request failed.', toSentence(error.message));
  // A key without `read`, such as a meter's, can still be used with the client code.
  showStatus('No read permission.', 'This API key cannot view sessions. Use it from a client program.');
  if (session) snippets.show(session.id, { index: 0, delta: 0.5 });
});

// ---- Startup ----

initUpload((files, options) => startSession(undefined, files, options));
$('reopen').addEventListener('click', () => reportErrors(reopenSession));
$('enable-editing').addEventListener('click', () => {
  owned = { id: session.id };
  $('enable-editing').hidden = true;
  editor.enable(session, owned);
  editor.render();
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
$('use-key').addEventListener('click', () => { location.hash = `session=${session.id}`; });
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
