// Entry point of the status page: polls the server, and handles missing permissions and outages.

import { access, accessEvents, fetchWithCredentials, handleProblem, setKey } from '../common/access.js';
import { $, showStatus, showUnreachable } from '../common/dom.js';
import { formatTime, toSentence } from '../common/format.js';
import { renderNodes } from './nodes.js';
import { renderCluster, renderSessions, summarizeCluster } from './views.js';

const CLUSTER_INTERVAL_MS = 2000;
/** With a key, listing sessions is rate limited. This uses 120 requests per hour. */
const SESSIONS_INTERVAL_MS = access.key ? 30_000 : 2000;
const REQUEST_TIMEOUT_MS = 10_000;
const MAX_SESSIONS = 20;

/** The time at which the displayed cluster status was received. */
let receivedAt;

/** The latest responses. The picture of the nodes needs both. */
const latest = { cluster: undefined, sessions: [] };

function updateControls() {
  $('sign-out').hidden = !access.key;
}

/** Calls `onResponse` with the JSON at `path` or `onError` with the error, repeatedly while the page is visible. */
async function poll(path, intervalMs, onResponse, onError) {
  for (;;) {
    while (document.hidden)
      await new Promise(resolve => document.addEventListener('visibilitychange', resolve, { once: true }));
    let delayMs = intervalMs;
    try {
      const response = await fetchWithCredentials(path, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
      if (!response.ok) throw handleProblem(await response.json(), response);
      onResponse(await response.json());
    } catch (error) {
      onError(error);
      // Retrying with the same key cannot succeed. Signing in reloads the page.
      if (error.status === 401 || error.requiredPermission) return;
      // A request that does not reach the server uses no quota.
      if (!error.status) delayMs = CLUSTER_INTERVAL_MS;
    }
    await new Promise(resolve => setTimeout(resolve, delayMs));
  }
}

/** Marks the displayed data as out of date, or as current. */
function setStale(isStale) {
  document.body.classList.toggle('stale', isStale);
  $('stale-notice').hidden = !isStale;
  if (isStale) $('stale-notice').textContent = `The data below is stale. It was received on ${formatTime(receivedAt)}.`;
}

poll(
  'api/v1/cluster',
  CLUSTER_INTERVAL_MS,
  cluster => {
    latest.cluster = cluster;
    renderCluster(cluster);
    renderNodes(cluster, latest.sessions);
    showStatus(...summarizeCluster(cluster));
    receivedAt = Date.now();
    $('cluster').hidden = false;
    setStale(false);
  },
  error => {
    if (receivedAt) setStale(true);
    if (error.requiredPermission) {
      showStatus('No metrics permission.', 'This API key cannot view the server’s status.');
      $('sign-in').hidden = false;
    } else if (!error.status) showUnreachable();
    else if (error.status !== 401) showStatus('Request failed.', toSentence(error.message), 'error');
  },
);

poll(
  `api/v1/sessions?limit=${MAX_SESSIONS}`,
  SESSIONS_INTERVAL_MS,
  page => {
    latest.sessions = page.sessions;
    renderSessions(page);
    if (latest.cluster) renderNodes(latest.cluster, latest.sessions);
    $('sessions').hidden = false;
  },
  error => {
    if (error.status === 401) return;
    $('sessions').hidden = false;
    $('session-note').textContent = error.requiredPermission
      ? 'This API key cannot list sessions, which requires the read permission.'
      : `This list could not be refreshed. ${error.status ? toSentence(error.message) : ''}`;
  },
);

$('sign-in').addEventListener('submit', event => {
  event.preventDefault();
  setKey($('api-key').value.trim());
  location.reload();
});
$('sign-out').addEventListener('click', () => {
  setKey(null);
  location.reload();
});
accessEvents.addEventListener('change', updateControls);
showStatus('Loading…');
updateControls();
