// Who asks. A server that wants a key gets the one of this tab; for people without one, a link in the address shows one
// session.

const access = {
  key: sessionStorage.getItem('key'),
  /** That of the address. Where there is one, it is used and the key is not. */
  link: null,
  /** Rights that the key was found not to have. */
  lacks: new Set(),
  /** So many requests the server takes at once from here. */
  left: Infinity,
};

/** Whether it is worth trying. */
function may(right) {
  if (access.link) return right === 'read';
  // Whoever may open systems may read them.
  return !access.lacks.has(right) && !(right === 'solve' && access.lacks.has('read'));
}

/** Offers what may be done, and nothing else: `data-needs` says of a part of the page what it needs. */
function offer() {
  const lacks = ['read', 'change', 'solve'].filter(right => !may(right));
  if (access.link || !may('read')) lacks.push('list');
  if (access.link) lacks.push('program');
  // What is seen already stays while another key is asked for.
  if (!$('enter').hidden && !picture.places) lacks.push('all');
  document.body.dataset.lacks = lacks.join(' ');
  $('forget').hidden = !access.key || Boolean(access.link);
  $('guest').hidden = !access.link;
}

/** How long whoever asks again and again rests, in milliseconds: the longer, the fewer requests are left for all else. */
const rest = () => 100_000 / (access.left + 1);

/** What the server answers. What it cannot do is thrown in its own words. */
async function ask(path, request = {}) {
  const headers = { ...request.headers };
  if (access.link) path += `${path.includes('?') ? '&' : '?'}link=${access.link}`;
  else if (access.key) headers.authorization = `Bearer ${access.key}`;
  const response = await fetch(path, { ...request, headers });
  if (response.ok) {
    const quotas = (response.headers.get('ratelimit') ?? '').matchAll(/r=(\d+)/g);
    access.left = Math.min(...Array.from(quotas, ([, left]) => Number(left)));
    return response;
  }
  const problem = await response.json().catch(() => ({}));
  if (!/quota-exceeded$/.test(problem.type)) throw refusal(problem, response);
  say('The server makes this page wait.', sentence(problem.detail), true);
  await new Promise(resolve => setTimeout(resolve, 1000 * response.headers.get('retry-after')));
  const answer = await ask(path, request);
  if (tell.last) say(...tell.last);
  return answer;
}

/** The error that a problem document describes. What it says of keys and rights counts from now on. */
function refusal(problem, { status, statusText } = problem) {
  const detail = problem.detail ?? statusText;
  // One fault is the whole detail.
  const faults = (problem.errors ?? []).map(({ detail, pointer }) => detail ?? pointer).filter(fault => !detail.includes(fault));
  const words = [detail, ...faults, problem.hint].filter(Boolean);
  if (/-credentials$/.test(problem.type)) askForKey(problem.detail);
  if (problem.required_permission) {
    access.lacks.add(problem.required_permission);
    offer();
  }
  return Object.assign(new Error(words.join('. ')), { status, needs: problem.required_permission });
}

function askForKey(detail) {
  const isNew = $('enter').hidden;
  $('enter').hidden = false;
  offer();
  if (access.link) say('This link is no longer good.', `${sentence(detail)} Ask for a new one, or use a key.`, true);
  else if (access.key) say('This key is not good.', sentence(detail), true);
  else say('This server wants a key.');
  if (isNew) $('key').focus();
}

/** From now on this tab uses another key, or none. */
function useKey(key) {
  if (key) sessionStorage.setItem('key', key); else sessionStorage.removeItem('key');
  Object.assign(access, { key, link: null, lacks: new Set() });
  history.replaceState(null, '', location.hash.replace(/&link=.*/, '') || location.pathname);
  $('enter').hidden = true;
  $('key').value = '';
  offer();
}

/** Where a socket is opened for a session. Browsers send no key then, so that a link lets it in. */
async function socketAddress(session) {
  const link = access.link ?? (access.key && (await share(session)).link);
  return `${location.origin.replace('http', 'ws')}/ws/solver${link ? `?link=${link}` : ''}`;
}

/** A page that shows a session to anybody, and the link in it where one is needed. */
const share = async session => (await ask(`/api/v1/sessions/${session}/link`, { method: 'POST' })).json();
