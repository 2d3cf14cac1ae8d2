// Entry point: routes the URL to a session, connects the session to the views, and shows its status.

import { access, accessEvents, apiFetch, createLink, isPermitted, pollDelayMs, setKey } from '../common/access.js';
import { $, copyToClipboard, prefersReducedMotion, showError, showStatus, showUnreachable } from '../common/dom.js';
import { createFacts } from '../common/elements.js';
import {
  countOf,
  formatBound,
  formatCount,
  formatDuration,
  formatName,
  formatNumber,
  toSentence,
} from '../common/format.js';
import { AlarmPanel } from './alarms.js';
import { backend, isFinal } from './backend.js';
import { Chart } from './chart.js';
import { Editor } from './editor.js';
import { examples } from './examples.js';
import { Network } from './network.js';
import { PastDialog } from './past.js';
import { Picture } from './picture.js';
import { Screening } from './screening.js';
import { Session, isPreview, toPageError } from './session.js';
import { initSessionList, refreshSessionList } from './session_list.js';
import { Snippets } from './snippets.js';
import { SwarmPanel } from './swarm.js';
import { initUpload } from './upload.js';

const picture = new Picture($('picture'), $('legend'));
const chart = new Chart($('chart'));
const snippets = new Snippets(picture);
const past = new PastDialog();
const alarms = new AlarmPanel(alarm => past.openAlarm(alarm));
const swarm = new SwarmPanel(status => {
  snippets.setHasAgents(status.membership?.active > 0);
  past.setStatus(status);
  alarms.setStatus(status);
});
const editor = new Editor(picture, edit => {
  if (!editor.session) return;
  if (edit.error) {
    if (edit.error.code === 'session-ended') return showEnd(edit.error.detail);
    if (!isPermitted('change')) editor.disable();
    // The user has not asked for the demo's updates.
    if (isDemoEnabled) return stopDemo();
    return showError('Update failed.', toSentence(edit.error.message));
  }
  if (Object.keys(edit).length) snippets.show(session.name, edit);
  screening.showLive();
  drawSolution();
  owned.editedVersion = session.settledVersion;
  saveOwnedSession();
});
const screening = new Screening(picture, editor);

/** The displayed session. */
let session;
/** Until it ends: its current `method`, its latest `strategy`, and the `version` up to which updates have been counted. */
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

const describeBound = ({ errorBound, errorBoundKind }) =>
  ({
    proven: `Error at most ${formatBound(errorBound)} (proven).`,
    estimated: `Error about ${formatBound(errorBound)} (estimated).`,
    none: 'No error bound is available.',
  })[errorBoundKind];

/** Shows a state in the status message and the chart. */
function showProgress(state) {
  const { converged, error, strategy, iteration, residualNorm, relativeResidual, errorBound } = state;
  if (error) {
    const sentences = [error.problem?.detail ?? error.message, error.problem?.hint].filter(Boolean).map(toSentence);
    return setSessionStatus('Solve failed.', sentences.join(' '), 'error');
  }

  // A point with a bound switches the chart to the time axis. A few points make no useful convergence plot.
  const isOverTime = strategy || (converged && (chart.points.length < 5 || !chart.isInitialSolve()));
  chart.add(iteration, residualNorm, isOverTime ? errorBound : undefined);

  const headline = strategy
    ? `Re-solved in ${formatDuration(strategy.elapsedMs)}.`
    : `Solved for ${countOf(state.size, 'unknown')}.`;
  if (converged) setSessionStatus(headline, describeBound(state));
  else if (isPreview(state) && !strategy) {
    setSessionStatus(
      'Solving…',
      `Relative residual ${formatNumber(relativeResidual, 2)} after ${formatCount(iteration)} iterations.`,
    );
  }
}

/** The updates of the last three seconds, as `{ time, count }`. */
const recentUpdates = [];

function renderStats() {
  while (recentUpdates.length && performance.now() - recentUpdates[0].time > 3000) recentUpdates.shift();
  const rate = recentUpdates.reduce((sum, { count }) => sum + count, 0) / 3;
  const stats = {
    unknowns: formatCount(session.x.length),
    'updates/s': formatNumber(rate, 2),
    strategy: sessionInfo.strategy ?? sessionInfo.method ?? '–',
  };
  $('stats').replaceChildren(...createFacts(stats));
}

let pendingBoundRefresh;

/** Fetches and shows the error bound, whose improvements a stream does not report. Calls within 50 ms share one request. */
function refreshErrorBound() {
  pendingBoundRefresh ??= new Promise(resolve => setTimeout(resolve, 50)).then(() => {
    pendingBoundRefresh = null;
    return fetchErrorBound();
  });
  return pendingBoundRefresh;
}

async function fetchErrorBound() {
  const state = sessionInfo && session.state;
  if (!state?.converged) return;

  const response = await apiFetch(`api/v1/sessions/${session.id}/solution?settled=0&indices=0`);
  const { settled, error_bound } = await response.json();
  if (!settled || !error_bound) return;

  const isCurrent = sessionInfo && session.state?.converged && session.state.version === state.version;
  if (!isCurrent) return;
  showProgress({ ...state, errorBound: error_bound.absolute ?? Infinity, errorBoundKind: error_bound.kind });
}

/** Shows that the session is over, and removes its solution, which is no longer current. */
function showEnd(detail, headline = 'Session ended.') {
  session?.end();
  sessionInfo = null;
  swarm.stop();
  alarms.stop();
  past.reset();
  editor.reset();
  screening.reset();
  picture.clear();
  setSessionStatus(headline, toSentence(detail), 'error');
  $('live').classList.add('ended');
  $('reopen').hidden = !canReopen();
}

/** Shows that the system lacks updates of a feed, and hides its x until the system is replaced. */
function showFeedGap() {
  const cause = 'This session may have missed updates of a feed, so its solution is unknown.';
  const remedy = 'Replace its system with the current one, or delete the session and create it again.';
  setSessionStatus('Gap in feed.', `${cause} ${remedy}`, 'error');
  $('live').classList.add('feed-gap');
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

// ---- States and frames ----

function showState(state) {
  const { version, size, strategy } = state;
  if (version > sessionInfo.version)
    recentUpdates.push({ time: performance.now(), count: version - sessionInfo.version });
  Object.assign(sessionInfo, { version, strategy: strategy?.name ?? sessionInfo.strategy });
  // A stream does not report the replacements of earlier epochs, and a failover can undo one.
  if (picture.positions && size !== picture.unknowns && version > layoutVersions.shown) {
    const replacement = { system_version: version, unknowns: size };
    reportErrors(async () => (state.labels ? showNewStructure(state) : frameHandlers.system_replaced(replacement)));
  }
  $('live').classList.remove('feed-gap');
  labelValues(owned?.example, state);
  showProgress(state);
  screening.markVersion(version);
  reportErrors(refreshEdges);
  drawSolution();
  renderStats();
}

/** Handles what a server reports besides states. */
const frameHandlers = {
  session_opened({ method, analysis, reasons, warnings }) {
    sessionInfo = { method };
    editor.matrixNorm = analysis.norm_infinity;
    if (!owned?.example) $('caption').textContent = toSentence(reasons[0]);
    if (owned && !owned.example)
      $('upload-message').textContent = warnings.map(warning => toSentence(warning.detail)).join(' ');
  },
  system_replaced({ system_version, unknowns }) {
    $('caption').textContent = `The system was replaced by one with ${formatCount(unknowns)} unknowns.`;
    sessionInfo.strategy = null;
    setSessionStatus('Solving…');
    if (owned && system_version > (owned.editedVersion ?? -1)) {
      // The edits belong to the previous system, so they cannot be undone.
      editor.reset();
      saveOwnedSession();
    }
    if (system_version <= layoutVersions.shown) return updateEditor();
    screening.reset();
    if (unknowns !== picture.unknowns) picture.clear();
    if (session.follow === 'all') session.select(unknowns);
    return refreshLayout(system_version);
  },
  // The version jumps ahead without any updates.
  restored() {
    sessionInfo.version = undefined;
  },
  convergence_signal({ converged }) {
    return converged && !session.state?.strategy && refreshErrorBound();
  },
  prepared: refreshErrorBound,
  method_changed({ to }) {
    sessionInfo.method = to;
  },
  error({ problem }) {
    if (problem.type.endsWith('/feed-gap')) return showFeedGap();
    // The other errors are part of the state.
    if (problem.category === 'feed') setSessionStatus('Solve failed.', toSentence(problem.detail), 'error');
  },
  end({ reason, detail }) {
    if (!isFinal(reason) || reason === 'converged') return;
    showEnd(detail, reason === 'unknown' ? 'Session not found.' : undefined);
    // Reopen automatically if the tab was hidden for too long or no server has the session any more.
    if (canReopen() && ['subscriber_disconnected', 'lost', 'unknown'].includes(reason))
      return reportErrors(reopenSession);
  },
};

// ---- The picture ----

/** Draws the session's x, if it is complete and the picture has its size. */
function drawSolution() {
  if (!session.hasSolution || session.x.length !== picture.unknowns) return;
  picture.setSolution(session.x);
  picture.flows = session.state.error ? null : picture.network?.flowsAt(session.x);
  editor.render();
}

/** Reloads the picture after nodes or edges were added or removed. The recorded edits refer to the old positions. */
function showNewStructure({ version, size }) {
  editor.reset();
  if (owned) saveOwnedSession();
  screening.reset();
  picture.clear();
  if (session.follow === 'all') session.select(size);
  layoutVersions.shown = -1;
  return refreshLayout(version);
}

/**
 * Returns the edges of a session as a `Network`, if it has any and `layout` has a node for each unknown. If inputs add to
 * A, it removes the couplings from `layout`: they include the inputs, so the editor must not set them as own values.
 */
async function loadNetwork(current, layout) {
  const status = layout.couplings && (await backend.status(current.id));
  if (!status?.network || !(status.network.edges || status.live)) return null;
  const foreignVersions = layout.system_version - current.sentUpdates;
  const definition = await (await current.open()).readNetwork().catch(error => {
    throw toPageError(error);
  });
  if (definition.inputs.some(input => input.matrix)) delete layout.couplings;
  return definition.edges?.length
    ? Object.assign(new Network(definition, examples[owned?.example]?.unit), { foreignVersions })
    : null;
}

/** Reloads the edges while other clients update the system, because the flows depend on their weights and inputs. */
async function refreshEdges() {
  const { network } = picture;
  const current = session;
  const foreignVersions = () => current.state.version - current.sentUpdates;
  if (!network || network.isLoading) return;

  network.isLoading = true;
  try {
    while (picture.network === network && foreignVersions() > network.foreignVersions) {
      network.foreignVersions = foreignVersions();
      const definition = await (await current.open()).readNetwork().catch(error => {
        throw toPageError(error);
      });
      // A replacement gets a new layout and network.
      if (picture.network !== network) return;
      if (!network.hasStructure(definition)) return await showNewStructure(current.state);
      network.setValues(definition);
      drawSolution();
      await new Promise(resolve => setTimeout(resolve, Math.max(2000, pollDelayMs())));
    }
  } finally {
    network.isLoading = false;
  }
}

/** Loads layouts, one at a time, until the picture shows the system at `version` or later. */
async function refreshLayout(version) {
  const current = session;
  const versions = layoutVersions;
  versions.required = Math.max(versions.required, version);
  if (versions.isLoading) return;

  versions.isLoading = true;
  try {
    while (session === current && versions.shown < versions.required) {
      const layout = await backend.layout(current.id);
      const network = layout && (await loadNetwork(current, layout));
      if (session !== current || $('live').classList.contains('ended')) return;
      // The system can grow while the layout is loading.
      const size =
        network?.size ?? (current.state?.version > layout?.system_version ? current.state.size : layout?.unknowns);
      if (layout && size === layout.unknowns) showLayout(layout, network);
      if (versions.shown < versions.required)
        await new Promise(resolve => setTimeout(resolve, Math.max(500, pollDelayMs())));
    }
  } catch (error) {
    if (session === current) throw error;
  } finally {
    versions.isLoading = false;
  }

  // It may also have changed since its edges were read.
  if (session === current && current.state) reportErrors(refreshEdges);
}

function showLayout(layout, network) {
  const selected = picture.unknowns === layout.unknowns ? picture.selected : null;
  layoutVersions.shown = layout.system_version;
  picture.setStructure(layout, network);
  past.setLayout(layout, network?.labels);
  $('loading').hidden = true;
  screening.reset(network && session);
  session.select(layout.unknowns, picture.indices);
  const node = picture.positions[selected] ? selected : (picture.positions.length + (picture.columns ?? 0)) >> 1;
  if (node !== selected) snippets.propose(session.name, picture.indexOf(node));
  $('editor').hidden = false;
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

// ---- The demo ----

const DEMO_DURATION_MS = 20_000;
const DEMO_PERIOD_MS = 5000;
const DEMO_STEP_MS = 100;

/** True from the navigation to an example until the user's first action or the end of the demo. */
let isDemoEnabled = false;

function stopDemo() {
  isDemoEnabled = false;
}

/** Swings the selected node of an example with real updates, and then undoes them. */
async function runDemo() {
  const count = showCount;
  const swing = examples[owned?.example]?.swing;
  const isActive = () =>
    isDemoEnabled && count === showCount && editor.session && swing && !owned.isUsed && !prefersReducedMotion();

  let start;
  let center;
  for (; isActive(); await new Promise(resolve => setTimeout(resolve, DEMO_STEP_MS))) {
    if (document.hidden || !session.isConnected || !picture.values) continue;
    start ??= performance.now();
    const elapsed = performance.now() - start;
    if (elapsed > DEMO_DURATION_MS) {
      await editor.cancelMoves();
      break;
    }
    center ??= picture.values[picture.selected];
    await editor.moveNode(picture.selected, center + swing * Math.sin((2 * Math.PI * elapsed) / DEMO_PERIOD_MS));
  }

  if (count === showCount) stopDemo();
}

/** Stops the demo and undoes its updates. `isUsed` prevents it from changing this session after a reload. */
function handleUserAction() {
  stopDemo();
  if (!editor.session || !owned?.example || owned.isUsed) return;
  owned.isUsed = true;
  saveOwnedSession();
  if (editor.isMoving || editor.bDeltas.size) editor.cancelMoves();
}

// ---- Sessions and routing ----

const describeEnd = reason => ({ reason, detail: `reason: ${reason.replaceAll('_', ' ')}` });
const NOT_FOUND = { reason: 'unknown', detail: 'it was deleted, has expired, or never existed on this server' };

/** Counts the calls of `route` and `showSession`, so that only the latest one takes effect. */
let showCount = 0;

/** Removes the displayed session, and labels the page with the `name` of the next one. */
function clearSession(name) {
  session?.end();
  session = null;
  sessionInfo = null;
  sessionStatus = null;
  layoutVersions = { shown: -1, required: -1 };
  recentUpdates.length = 0;

  $('stats').replaceChildren();
  swarm.stop();
  alarms.stop();
  past.reset();
  snippets.setHasAgents(false);
  chart.reset();
  editor.reset();
  screening.reset();
  picture.clear();

  $('live').classList.remove('ended', 'feed-gap');
  $('reopen').hidden = true;
  $('enable-editing').hidden = true;
  $('editor').hidden = true;
  $('share').hidden = false;
  $('snippets').hidden = false;
  showName(name);
}

/** Labels the page for the named example, or for a session that is not an example. */
function describeExample(name) {
  const example = examples[name];
  for (const link of document.querySelectorAll('nav a')) {
    if (example && link.hash === `#${name}`) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
  $('intro').textContent = example?.intro ?? '';
  $('caption').textContent = example?.caption ?? '';
  editor.unit = example?.xUnit;
  labelValues(name);
}

/** Labels the displayed values with the quantity of the named example, unless the solve of `state` has failed. */
function labelValues(name, state) {
  const example = examples[name];
  const [label, axisTitle] = example ? [example.quantity, `${example.quantity} (${example.xUnit})`] : ['Solution', 'x'];
  $('quantity').textContent = state?.error ? 'Last iterate' : label;
  picture.quantity = state?.error ? 'Last iterate' : axisTitle;
}

/** Replaces the displayed session with a message, which stays until the example has a layout. */
function showLoading(example) {
  clearSession('');
  describeExample(example);
  $('share').hidden = true;
  $('snippets').hidden = true;
  $('loading').hidden = false;
}

function showName(name) {
  describeExample(owned?.example);
  $('session-name').textContent = owned?.example ? '' : formatName(name);
  snippets.propose(name, 0);
}

/** Displays the session with this name or internal ID. One that another client opened is read-only by default. */
async function showSession(name) {
  const count = ++showCount;
  clearSession(name);
  const status = await backend.status(name);
  if (count !== showCount) return;
  if (!status) return frameHandlers.end(NOT_FOUND);

  if (!access.link) owned ??= findOwned(({ id }) => id === status.internal_id);
  showName(status.session_id);
  $('snippets').hidden = !status.live;
  if (isFinal(status.end_reason) && status.end_reason !== 'converged')
    return frameHandlers.end(describeEnd(status.end_reason));

  sessionInfo = {};
  setSessionStatus('Solving…');
  if (backend.url && !owned?.example) swarm.follow(status);
  session = new Session(status, {
    onState: showState,
    onFrame: frame => {
      swarm.addFrame(frame);
      reportErrors(async () => frameHandlers[frame.type]?.(frame));
    },
    onConnect: () => {
      restoreSessionStatus();
      // Repeats a request for the layout that has failed.
      reportErrors(() => refreshLayout(0));
    },
    onRetry: showRetry,
    onFailure: handleFailure,
  });
  if (backend.url && !owned?.example && !access.link) alarms.follow(session);

  await refreshLayout(0);
  if (count === showCount) reportErrors(runDemo);
}

const RETRY_DELAY_MS = 2000;

/** Shows why the stream is being reconnected. */
function showRetry({ code, category, detail, message }) {
  if (code === 'feed-gap') showFeedGap();
  else if (category === 'rate_limited') showError('Rate limited. Waiting to retry.', toSentence(detail));
  // Only a response of the server has a category.
  else if (category) showError('Request failed. Waiting to retry.', toSentence(message));
  else showUnreachable();
}

/** Shows why the stream has failed. Schedules another attempt, unless the session has ended or access is denied. */
function handleFailure(error) {
  const failed = session;
  if (error.status === 404) return frameHandlers.end(NOT_FOUND);
  if (isFinal(error.reason)) return frameHandlers.end(describeEnd(error.reason));
  // Retrying with the same credentials cannot succeed. Submitting the sign-in form reconnects.
  if (error.status === 401 || error.requiredPermission) return;
  if (error.code === 'session-ended' || !backend.url) return showEnd(error.detail);
  showRetry(error);
  setTimeout(
    () => {
      if (session === failed && !document.hidden) failed.connect();
    },
    access.remainingRequests > 2 ? RETRY_DELAY_MS : 10_000,
  );
}

/** Opens and displays a session, either for the named example or for `files` and `options`. */
async function startSession(example, files, options) {
  const count = showCount;
  showStatus('Solving…');
  const id = await backend.create(example, files, options).catch(error => {
    if (error.status !== 401) showStatus('Solve failed.');
    throw error;
  });
  // The user has chosen something else while the example was loading.
  if (example && count !== showCount) return;
  owned = { id, example, reopen: () => startSession(example, files, options) };
  editor.reset();
  saveOwnedSession();
  if (!example) history.pushState(null, '', `#session=${id}`);
  scrollTo({ top: 0 });
  await showSession(id);
}

const canReopen = () => Boolean(owned?.reopen || owned?.example);

/** Opens a new session for the system that this page opened last. */
const reopenSession = () => (owned.reopen ? owned.reopen() : startSession(owned.example));

/** Saves the session ID and the edits, so that the page resumes the session after a reload. */
function saveOwnedSession() {
  backend.storage.setItem('owned', JSON.stringify(Object.assign(owned, editor.savedEdits())));
}

/** Returns the current or the saved value of `owned`, if it satisfies `matches`. */
const findOwned = matches =>
  [owned, JSON.parse(backend.storage.getItem('owned'))].find(candidate => candidate && matches(candidate));

/** The errors of a server that cannot check any credentials for now. It has not acted on the request. */
const AUTHENTICATION_OUTAGES = ['access-file-invalid', 'issuer-unavailable'];

/** Displays what the URL names, and tries again while the server cannot check credentials. */
async function route() {
  try {
    await showFragment();
  } catch (error) {
    const count = showCount;
    const retry = () => count === showCount && reportErrors(route);
    if (AUTHENTICATION_OUTAGES.includes(error.code)) setTimeout(retry, RETRY_DELAY_MS);
    throw error;
  }
}

/** Displays the example or session that the URL fragment names. */
async function showFragment() {
  const fragment = location.hash.slice(1);
  const [, id, link] = fragment.match(/^session=(\w[\w.-]*)(?:&link=([\w-]+))?$/) ?? [];
  if (!id && fragment.startsWith('session=')) {
    showCount++;
    owned = undefined;
    clearSession('');
    return showEnd('a name has only letters, digits and the characters “_”, “.” and “-”', 'Invalid session name.');
  }
  if (fragment && !id && !examples[fragment]) return;

  showCount++;
  isDemoEnabled = !id;
  access.link = link;
  updateControls();

  const example = id ? undefined : fragment || 'ieee118';
  owned = link ? undefined : findOwned(candidate => (id ? candidate.id === id : candidate.example === example));
  if (id || owned) return showSession(id ?? owned.id);

  showLoading(example);
  await startSession(example).catch(error => {
    $('loading').hidden = true;
    describeExample(owned?.example);
    if (error.requiredPermission !== 'solve') throw error;
    return showActiveSession();
  });
}

/** Displays a recently active session. This is the fallback for a key without the `solve` permission. */
async function showActiveSession() {
  const { sessions } = await (await apiFetch('api/v1/sessions')).json();
  const lastActivity = ({ last_activity }) => Date.parse(last_activity) || 0;
  const [active] = sessions.filter(({ state }) => state !== 'ended').sort((a, b) => lastActivity(b) - lastActivity(a));
  $('editor').hidden = !active;
  if (!active) return showStatus('No active sessions.', 'This API key does not have permission to open one.');
  history.replaceState(null, '', `#session=${active.session_id}`);
  await showSession(active.session_id);
}

/** Runs an async task and shows its error, except for 401 and 404, which `promptForKey` and `handleFailure` handle. */
const reportErrors = task =>
  task().catch(error => {
    if ([401, 404].includes(error.status)) return;
    if (error.code === 'session-ended') return showEnd(error.detail);
    if (error.requiredPermission !== 'read') return showError('Request failed.', toSentence(error.message));
    // A key without `read`, such as a meter's, can still be used with the client code.
    showStatus('No read permission.', 'This API key cannot view sessions. Use it from a client program.');
  });

// ---- Startup ----

/** Sets up the controls that need a server. */
function initServerControls() {
  initUpload((files, options) => startSession(undefined, files, options));
  initSessionList(name => {
    // A name that is already in the URL may have been given to a new session.
    if (location.hash !== `#session=${name}`) history.pushState(null, '', `#session=${name}`);
    scrollTo({ top: 0 });
    reportErrors(route);
  }, reportErrors);

  let lastListRefresh = 0;
  setInterval(() => {
    const isDue = performance.now() - lastListRefresh > 4 * pollDelayMs();
    const isInView = $('sessions').getBoundingClientRect().top < innerHeight;
    if (document.hidden || !isDue || !isInView || !$('sign-in').hidden) return;
    lastListRefresh = performance.now();
    refreshSessionList().catch(error => {
      if (!error.status) showUnreachable();
    });
  }, 2000);
  reportErrors(refreshSessionList);
}

accessEvents.addEventListener('change', updateControls);
accessEvents.addEventListener('resume', restoreSessionStatus);
$('reopen').addEventListener('click', () => reportErrors(reopenSession));
$('enable-editing').addEventListener('click', () => {
  owned = { id: session.id };
  updateEditor();
});
$('sign-in').addEventListener('submit', event => {
  event.preventDefault();
  const canResume = picture.positions && !access.link;
  setKey($('api-key').value.trim());
  reportErrors(async () => (canResume ? session.connect() : route()));
  reportErrors(refreshSessionList);
});
$('sign-out').addEventListener('click', () => {
  setKey(null);
  location.reload();
});
$('use-key').addEventListener('click', () => {
  location.hash = location.hash.replace(/&link=.*/, '');
});
$('share').addEventListener('click', () =>
  reportErrors(async () => {
    // A user who arrived by a signed link shares that same link.
    const { url, expires_at } = access.link ? { url: location.href } : await createLink(session.id);
    await copyToClipboard($('share'), url, expires_at ? 'Link copied (valid for 1 hour)' : 'Link copied');
  }),
);
for (const type of ['pointerdown', 'keydown', 'click', 'input', 'drop'])
  addEventListener(type, handleUserAction, { capture: true });
addEventListener('hashchange', () => reportErrors(route));
// The server limits concurrent streams per caller, so a hidden tab closes its connection.
document.addEventListener('visibilitychange', () => {
  if (document.hidden) session?.close();
  else session?.connect();
});
setInterval(() => {
  if (sessionInfo && !document.hidden) renderStats();
}, 2000);
reportErrors(route);
if (backend.url) initServerControls();

// The browser tests inspect these.
export { editor, isDemoEnabled, past, picture, refreshErrorBound, reportErrors, session };
