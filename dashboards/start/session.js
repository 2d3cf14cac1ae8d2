// A session of the server: it is opened, followed and changed through the public interface.

/** The server keeps a session so long for a page that is reloaded, or out of sight. */
const LINGER_MS = 120_000;

/** Updates carry so many entries of x. Where it has more, they are those that have changed most, and x is read, too. */
const CARRIED_MAX = 10_000;

/** Opens a live session with files, or with a request as JSON. It ends when nobody listens to it any more. */
async function open({ matrix, vector, json }, options = {}) {
  const query = new URLSearchParams({ ...options, live: true, linger_ms: LINGER_MS, max_x_partial_entries: CARRIED_MAX });
  const form = new FormData();
  if (matrix) form.append('matrix', matrix);
  if (vector) form.append('vector', vector);
  const request = json ? { body: json, headers: { 'content-type': 'application/json' } } : { body: form };
  const listener = new AbortController();
  const response = await ask(`/api/v1/solve-stream?${query}`, { ...request, method: 'POST', signal: listener.signal });
  listener.abort();
  return response.headers.get('weir-session-id');
}

/** Follows and changes a session over a socket. Unlike requests, its messages count against no quota. */
class Session {
  /** `on` has `frame`, `x`, `back` and `lost`, which are called when that happens. */
  constructor(id, on) {
    Object.assign(this, { id, on, path: `/api/v1/sessions/${id}`, x: null, delay: Infinity, settled: -1 });
    // Who waits for an answer, by the number of the message, and for the solution of a version.
    Object.assign(this, { asked: new Map(), solving: new Set(), messages: 0, visits: 0, rests: 0 });
    this.follow();
  }

  /** Listens from the first frame that it has not had. */
  async follow() {
    if (this.hasEnded) return;
    this.close();
    const visit = this.visits, isCurrent = () => visit === this.visits;
    let isOpen = false;
    try {
      const address = await socketAddress(this.id);
      if (!isCurrent()) return;
      const socket = this.socket = new WebSocket(address);
      socket.onmessage = ({ data }) => isCurrent() && this.hear(JSON.parse(data));
      socket.onclose = () => isCurrent() && this.lose({ isOpen });
      await new Promise(resolve => { socket.onopen = resolve; });
      isOpen = true;
      // The link lets it read. What else the key is good for comes with the key.
      if (access.key && !access.link) await this.ask({ type: 'authorize', token: access.key });
      await this.ask({ type: 'subscribe', session_id: this.id, include_solution: false, from_sequence: this.next });
      this.on.back();
    } catch (error) {
      if (isCurrent()) this.lose({ error });
    }
  }

  /** `how` says whether it was open before, or what went wrong. */
  lose(how) {
    this.close();
    this.on.lost(how);
  }

  close() {
    this.visits++;
    this.socket?.close();
    this.asked.forEach(({ reject }) => reject(new Error('the connection was lost')));
    this.asked.clear();
    this.release(() => true);
  }

  ask(message) {
    if (this.socket?.readyState !== WebSocket.OPEN) throw new Error('there is no connection to the session');
    const request_id = ++this.messages;
    this.socket.send(JSON.stringify({ ...message, request_id }));
    return new Promise((resolve, reject) => this.asked.set(request_id, { resolve, reject }));
  }

  hear(message) {
    if (message.in_reply_to) {
      const { resolve, reject } = this.asked.get(message.request_id);
      this.asked.delete(message.request_id);
      return message.problem ? reject(refusal(message.problem)) : resolve(message);
    }
    this.next = message.sequence + 1;
    this.delay = Math.min(this.delay, performance.now() - Date.parse(message.timestamp));
    this.note(message);
    this.on.frame(message);
    // A server that stops comes back, as does a session that is parked, and so does this page.
    this.hasEnded = message.type === 'end' && !['draining', 'evicted'].includes(message.reason);
    if (this.hasEnded) this.close();
    else if (message.reason === 'evicted') this.lose({ isOpen: true });
  }

  /** Takes what a frame says of x and of how far it is. */
  note({ type, system_version, settled_version = -1, x, x_partial, converged, problem }) {
    if (type === 'error' && !problem.type.startsWith('/problems/feed-')) this.isStuck = true;
    if (converged) this.isStuck = false;
    this.settled = Math.max(this.settled, settled_version);
    // A snapshot comes before updates that carry all of x.
    if (type === 'snapshot') Object.assign(this, { x: Float64Array.from(x), isWhole: true });
    if (x_partial && this.x) x_partial.indices.forEach((index, at) => { this.x[index] = x_partial.values[at]; });
    if (x_partial || type === 'convergence_signal' && !this.x) this.refresh();
    if (this.x && (x || x_partial)) this.on.x(this.x);
    this.release(version => version <= this.settled || this.isStuck && version <= system_version);
  }

  release(isSolved) {
    for (const one of this.solving) if (isSolved(one.version)) { this.solving.delete(one); one.resolve(); }
  }

  /** The time by the server's clock, in milliseconds: as the frame said that was the least on its way. */
  now() { return performance.now() - this.delay; }

  /** Reads x where updates do not carry all of it: again while there is news, and no more than half of the time. */
  async refresh() {
    this.isStale = true;
    if (this.isReading) return;
    this.isReading = true;
    while (this.isStale && !this.isWhole) {
      // A snapshot may be on its way, which makes it needless.
      await new Promise(resolve => setTimeout(resolve, Math.max(50, this.rests - performance.now())));
      if (this.isWhole) break;
      this.isStale = false;
      const began = performance.now();
      try {
        const response = await ask(`${this.path}/solution`, { headers: { accept: 'application/octet-stream' } });
        const x = new Float64Array(await response.arrayBuffer());
        if (x.length && !this.isWhole) this.on.x(this.x = x);
      } catch { break; }
      const now = performance.now();
      this.rests = now + Math.max(now - began, rest());
    }
    this.isReading = false;
  }

  /** Changes the system, and waits until it is solved again, or cannot be. */
  async change(update) {
    const { system_version: version } = await this.ask({ type: 'cost_update', session_id: this.id, ...update });
    if (version > this.settled) await new Promise(resolve => this.solving.add({ version, resolve }));
  }
}
