'use strict';
// A client for one session. It uses only the public API.

/** How long the server retains a session without subscribers, so that it survives a reload or a hidden tab. */
const LINGER_MS = 120_000;

/** Maximum number of entries of x per frame. For larger systems, frames carry the largest changes and x is polled. */
const MAX_X_PARTIAL_ENTRIES = 10_000;

/** Opens a live session from files or a JSON request and returns its ID. It ends after `LINGER_MS` without subscribers. */
async function openSession({ json, ...parts }, options = {}) {
  const query = new URLSearchParams({ ...options, live: true, linger_ms: LINGER_MS, max_x_partial_entries: MAX_X_PARTIAL_ENTRIES });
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
  /** `handlers` has the callbacks `onFrame`, `onSolution`, `onConnect` and `onDisconnect`. */
  constructor(id, handlers) {
    Object.assign(this, {
      id,
      handlers,
      path: `/api/v1/sessions/${id}`,
      x: null,
      settledVersion: -1,
      clockOffsetMs: Infinity,
      /** Requests that await a reply, by request ID. */
      pendingRequests: new Map(),
      /** Updates that await the solution of their system version. */
      pendingUpdates: new Set(),
      lastRequestId: 0,
      /** Incremented by `close`, so that events from an earlier socket are ignored. */
      generation: 0,
      nextPollTime: 0,
    });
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
      await this.request({ type: 'subscribe', session_id: this.id, include_solution: false, from_sequence: this.nextSequence });
      this.handlers.onConnect();
    } catch (error) {
      if (isCurrent()) this.handleDisconnect({ error });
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
    this.applyFrame(message);
    this.handlers.onFrame(message);
    // A session outlives a server shutdown and an eviction, so the page reconnects after both.
    this.hasEnded = message.type === 'end' && !['draining', 'evicted'].includes(message.reason);
    if (this.hasEnded) this.close();
    else if (message.reason === 'evicted') this.handleDisconnect({ wasOpen: true });
  }

  /** Updates the local copy of x and the settled version from a frame. */
  applyFrame({ type, system_version, settled_version = -1, x, x_partial, converged, problem }) {
    if (type === 'error' && !problem.type.startsWith('/problems/feed-')) this.isUnsolvable = true;
    if (converged && (x || settled_version === system_version)) this.isUnsolvable = false;
    this.settledVersion = Math.max(this.settledVersion, settled_version);
    // A snapshot precedes frames that carry every change of x, so polling is no longer needed.
    if (type === 'snapshot') Object.assign(this, { x: Float64Array.from(x), hasSnapshot: true });
    if (x_partial && this.x) x_partial.indices.forEach((index, i) => { this.x[index] = x_partial.values[i]; });
    if (x_partial || type === 'convergence_signal' && !this.x) this.pollSolution();
    if (this.x && (x || x_partial)) this.handlers.onSolution(this.x);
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

  /** Downloads x if frames carry only part of it. Repeats while x changes, but is idle at least half of the time. */
  async pollSolution() {
    this.isStale = true;
    if (this.isPolling) return;
    this.isPolling = true;
    while (this.isStale && !this.hasSnapshot) {
      // Always wait briefly: a snapshot may be in flight, which makes the download unnecessary.
      await new Promise(resolve => setTimeout(resolve, Math.max(50, this.nextPollTime - performance.now())));
      if (this.hasSnapshot) break;
      this.isStale = false;
      const start = performance.now();
      try {
        const response = await apiFetch(`${this.path}/solution`, { headers: { accept: 'application/octet-stream' } });
        const x = new Float64Array(await response.arrayBuffer());
        if (x.length && !this.hasSnapshot) this.handlers.onSolution(this.x = x);
      } catch { break; }
      const now = performance.now();
      this.nextPollTime = now + Math.max(now - start, pollDelayMs());
    }
    this.isPolling = false;
  }

  /** Sends an update and waits until the updated system is solved or found to be unsolvable. */
  async update(update) {
    const { system_version: version } = await this.request({ type: 'cost_update', session_id: this.id, ...update });
    if (version > this.settledVersion) await new Promise(resolve => this.pendingUpdates.add({ version, resolve }));
  }
}
