// Authentication and authenticated requests. The page uses either the API key stored in this tab or a signed link from
// the URL, which grants read access to one session.

import { $, showError, showStatus } from './dom.js';
import { toSentence } from './format.js';

/** Dispatches `change` when the credentials or their known permissions change, and `resume` after a rate limit. */
export const accessEvents = new EventTarget();

const notify = type => accessEvents.dispatchEvent(new Event(type));

export const access = {
  key: sessionStorage.getItem('key'),
  /** The signed link from the URL. It takes precedence over the API key. */
  link: null,
  /** Permissions that the server has denied to this API key. */
  deniedPermissions: new Set(),
  /** Requests remaining under the rate limit, as of the last response. */
  remainingRequests: Infinity,
};

/** Returns true unless the permission is known to be missing. */
export function isPermitted(permission) {
  if (access.link) return permission === 'read';
  // `solve` implies `read`, so a key without `read` cannot have `solve`.
  const denied = access.deniedPermissions;
  return !denied.has(permission) && !(permission === 'solve' && denied.has('read'));
}

/** Returns the minimum delay between polling requests. It grows as the rate limit nears, to spare other requests. */
export const pollDelayMs = () => 100_000 / (access.remainingRequests + 1);

/** Like `fetch`, but adds the signed link or the API key. */
export function fetchWithCredentials(path, request) {
  const url = new URL(path, location);
  const headers = new Headers(request.headers);
  if (access.link) url.searchParams.set('link', access.link);
  else if (access.key) headers.set('authorization', `Bearer ${access.key}`);
  return fetch(url, { ...request, headers });
}

/** Sends an authenticated request. Retries when rate limited; throws the server's message for any other error. */
export async function apiFetch(path, request = {}) {
  const response = await fetchWithCredentials(path, request);
  if (response.ok) {
    const quotas = (response.headers.get('ratelimit') ?? '').matchAll(/r=(\d+)/g);
    access.remainingRequests = Math.min(...Array.from(quotas, ([, remaining]) => Number(remaining)));
    return response;
  }
  const problem = await response.json().catch(() => ({}));
  if (problem.category !== 'rate_limited') throw handleProblem(problem, response);
  showError('Rate limited. Waiting to retry.', toSentence(problem.detail));
  await new Promise(resolve => setTimeout(resolve, 1000 * response.headers.get('retry-after')));
  const retried = await apiFetch(path, request);
  notify('resume');
  return retried;
}

/** Converts a problem document to an `Error`. Also prompts for a key or records a denied permission, as needed. */
export function handleProblem(problem, { status, statusText } = problem) {
  const detail = problem.detail ?? statusText;
  // With a single field error, `detail` already contains it.
  const fieldErrors = (problem.errors ?? [])
    .map(({ detail, pointer }) => detail ?? pointer)
    .filter(fieldError => !detail.includes(fieldError));
  const hint = problem.hint?.replace(/^./, letter => letter.toUpperCase());
  const message = [detail, ...fieldErrors, hint].filter(Boolean).join('. ');

  if (problem.category === 'unauthenticated') promptForKey(problem.detail);
  if (problem.required_permission) {
    access.deniedPermissions.add(problem.required_permission);
    notify('change');
  }

  const code = problem.type?.split('/').at(-1);
  return Object.assign(new Error(message), {
    status,
    code,
    category: problem.category,
    detail,
    requiredPermission: problem.required_permission,
  });
}

function promptForKey(detail) {
  const wasHidden = $('sign-in').hidden;
  $('sign-in').hidden = false;
  notify('change');
  if (access.link)
    showError('This link is no longer valid.', `${toSentence(detail)} Ask for a new link, or use an API key.`);
  else if (access.key) showError('Invalid API key.', toSentence(detail));
  else showStatus('Authentication required.');
  if (wasHidden) $('api-key').focus();
}

/** Sets the API key of this tab, or clears it if `key` is null. Removes any signed link from the URL. */
export function setKey(key) {
  if (key) sessionStorage.setItem('key', key);
  else sessionStorage.removeItem('key');
  Object.assign(access, { key, link: null, deniedPermissions: new Set() });
  history.replaceState(null, '', location.hash.replace(/&link=.*/, '') || location.pathname);
  $('sign-in').hidden = true;
  $('api-key').value = '';
  notify('change');
}

/** Requests a shareable `url` for a session, and its signed `link` if the server requires authentication. */
export const createLink = async sessionId =>
  (await apiFetch(`api/v1/sessions/${sessionId}/link`, { method: 'POST' })).json();
