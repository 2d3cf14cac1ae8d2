'use strict';
// A client for one session. It uses only the public API.

/** How long the server retains a session without subscribers, so that it survives a reload or a hidden tab. */
const LINGER_MS = 120_000;

/** Maximum number of entries of x that the page follows. Of a larger system, it follows only those that it draws. */
const MAX_FOLLOWED_ENTRIES = 10_000;

/** Returns whether a session is over for good. It outlives a server shutdown, an eviction and a failover. */
const isFinal = endReason => Boolean(endReason) && !['draining', 'evicted', 'moved', 'access_ended'].includes(endReason);

/** Opens a live session from files or a JSON request and returns its ID. It ends after `LINGER_MS` without subscribers. */
async function openSession({ json, ...parts }, options = {}) {
  const query = new URLSearchParams({ ...options, live: true, linger_ms: LINGER_MS, follow: 'progress' });
  const form = new FormData();
  for (const [name, values] of Object.entries(parts)) [values ?? []].flat().forEach(value => form.append(name, value));
  const request = json ? { body: json, headers: { 'content-type': 'application/json' } } : { body: form };
  const controller = new AbortController();
  const response = await apiFetch(`/api/v1/solve-stream?${query}`, { ...request, method: 'POST', signal: controller.signal });
  controller.abort();
  return response.headers.get('weir-session-id');
}

/** Subscribes to and updates a session over a WebSocket, whose messages do not count against the request rate limit. */
class Session {
  /** Takes the session's status. `handlers` has the callbacks `onFrame`, `onSolution`, `onConnect` and `onDisconnect`. */
  constructor({ session_id, internal_id, live, unknowns }, handlers) {
    Object.assign(this, {
      name: session_id,
      /** Requests use the internal ID, because the name can be given to another session. */
      id: internal_id,
      isLive: live,
      handlers,
      path: `/api/v1/sessions/${internal_id}`,
      /** The server's x, at the followed indices. It is incomplete while `hasSolution` is false. */
      x: new Float64Array(),
      hasSolution: false,
      settledVersion: -1,
      clockOffsetMs: Infinity,
      /** Requests that await a reply, by request ID. */
      pendingRequests: new Map(),
      /** Updates that await the solution of their system version. */
      pendingUpdates: new Set(),
      lastRequestId: 0,
      /** Incremented by `close`, so that events from an earlier socket are ignored. */
      generation: 0,
    });
    this.select(unknowns);
  }

  /** Follows all of a small system. Of a large one, follows the entries at `indices`, or only progress without them. */
  select(unknowns, indices = 'progress') {
    const follow = unknowns <= MAX_FOLLOWED_ENTRIES ? 'all' : indices;
    if (String(follow) === String(this.follow)) return;
    // A resumed stream has only changes, so other entries need a new one.
    Object.assign(this, { follow, hasSolution: false, nextSequence: undefined, hasEnded: false });
    this.connect();
  }

  /** Connects and subscribes, resuming after the last frame received. */
  async connect() {
    if (this.hasEnded) return;
    this.close();
    const { generation } = this, isCurrent = () => generation === this.generation;
    let wasOpen = false;
    try {
      const url = await socketUrl(this.id);
      if (!isCurrent()) return;
      const socket = this.socket = new WebSocket(url);
      socket.onmessage = ({ data }) => isCurrent() && this.handleMessage(JSON.parse(data));
      socket.onclose = () => isCurrent() && this.handleDisconnect({ wasOpen });
      await new Promise(resolve => { socket.onopen = resolve; });
      wasOpen = true;
      // The signed link in the URL grants only `read`. Sending the API key adds its other permissions.
      if (access.key && !access.link) await this.request({ type: 'authorize', token: access.key });
      await this.request({ type: 'subscribe', session_id: this.id, follow: this.follow, from_sequence: this.nextSequence });
      this.handlers.onConnect();
    } catch (error) {
      if (!isCurrent()) return;
      // The system has been replaced by a smaller one, which the new stream reports.
      if (error.code === 'unknown-index') this.select(Infinity);
      else this.handleDisconnect({ error });
    }
  }

  /** `cause` is `{ wasOpen }` if the socket closed, or `{ error }` if connecting failed. */
  handleDisconnect(cause) {
    this.close();
    this.handlers.onDisconnect(cause);
  }

  close() {
    this.generation++;
    this.socket?.close();
    this.pendingRequests.forEach(({ reject }) => reject(new Error('the connection was lost')));
    this.pendingRequests.clear();
    this.resolveUpdates(() => true);
  }

  /** Closes the connection for good. */
  end() {
    this.hasEnded = true;
    this.close();
  }

  request(message) {
    if (this.socket?.readyState !== WebSocket.OPEN) throw new Error('not connected to the session');
    const request_id = ++this.lastRequestId;
    this.socket.send(JSON.stringify({ ...message, request_id }));
    return new Promise((resolve, reject) => this.pendingRequests.set(request_id, { resolve, reject }));
  }

  handleMessage(message) {
    if (message.in_reply_to) {
      const { resolve, reject } = this.pendingRequests.get(message.request_id);
      this.pendingRequests.delete(message.request_id);
      return message.problem ? reject(handleProblem(message.problem)) : resolve(message);
    }
    this.nextSequence = message.sequence + 1;
    this.clockOffsetMs = Math.min(this.clockOffsetMs, performance.now() - Date.parse(message.timestamp));
    this.updateSolution(message);
    this.updateSettledVersion(message);
    this.handlers.onFrame(message);
    if (message.type !== 'end') return;
    if (isFinal(message.reason)) this.end();
    else this.handleDisconnect({ wasOpen: true });
  }

  /** Applies a frame to the copy of x. */
  updateSolution({ type, analysis, unknowns = analysis?.order ?? this.x.length, x, indices, x_partial }) {
    if (unknowns !== this.x.length) {
      const resized = new Float64Array(unknowns);
      resized.set(this.x.subarray(0, unknowns));
      this.x = resized;
    }
    if (type === 'system_replaced') this.hasSolution = false;
    const entries = x ? { indices, values: x } : x_partial;
    if (!entries || this.follow === 'progress') return;
    entries.values.forEach((value, i) => { this.x[entries.indices?.[i] ?? i] = value; });
    this.hasSolution = !entries.truncated;
    this.handlers.onSolution();
  }

  /** Records the version that a frame reports as solved or unsolvable, and resolves the updates that wait for it. */
  updateSettledVersion({ type, system_version, settled_version = -1, x, converged, problem }) {
    if (type === 'error' && !problem.type.startsWith('/problems/feed-')) this.isUnsolvable = true;
    if (converged && (x || settled_version === system_version)) this.isUnsolvable = false;
    this.settledVersion = Math.max(this.settledVersion, settled_version);
    this.resolveUpdates(version => version <= this.settledVersion || this.isUnsolvable && version <= system_version);
  }

  resolveUpdates(isDone) {
    for (const update of this.pendingUpdates) {
      if (!isDone(update.version)) continue;
      this.pendingUpdates.delete(update);
      update.resolve();
    }
  }

  /** Estimates the server's time in milliseconds, using the frame with the lowest latency so far. */
  serverTime() { return performance.now() - this.clockOffsetMs; }

  /** Sends an update and waits until the updated system is solved or found to be unsolvable. */
  async update(update) {
    const { system_version: version } = await this.request({ type: 'cost_update', session_id: this.id, ...update });
    if (version > this.settledVersion) await new Promise(resolve => this.pendingUpdates.add({ version, resolve }));
  }
}
