// The client of a server.

import { PermissionDenied, SessionNotFound } from './errors.js';
import { toOptions, toSystem } from './input.js';
import { takeNetwork, toEdgeSystem } from './network.js';
import { encodeSystem, randomId } from './remote/encoding.js';
import { Http } from './remote/http.js';
import { RemoteLive } from './remote/live.js';
import { Session } from './remote/session.js';
import { solveOnce } from './remote/solution.js';

/** @import * as api from './index.js' */

const SESSION_OPTIONS = [
  'update_tolerance',
  'name',
  'aggregation',
  'agent_time_to_live_ms',
  'min_reporters',
  'certified',
  'verification_interval',
  'alarm_versions',
  'alarm_dead_band',
  'alarm_delay_ms',
];

const LINGER_MS = 3_600_000;

/** @type {typeof api.connect} */
export const connect = (url, options) => new Server(new Http(url, options));

function sessionPath(name) {
  // A URL cannot have an empty segment, `.` or `..`.
  if (typeof name === 'string' && /^\w/.test(name)) return `sessions/${encodeURIComponent(name)}`;
  throw new SessionNotFound('unknown-session', `${JSON.stringify(name)} is not the name of a session`);
}

/** @implements {api.Server} */
class Server {
  /** @type {Http} */
  #http;

  constructor(http) {
    this.#http = http;
  }

  async solve(A, b, given) {
    const { options, x0, signal } = toOptions(given);
    const system = encodeSystem(toSystem(A, b), x0);
    return this.#http.retry(() => {
      const name = randomId();
      return this.#solveAs(name, { ...system, options: { ...options, session_id: name } }, signal);
    }, signal);
  }

  async live(A, b, given) {
    const { network, options } = takeNetwork(given);
    return this.#live({ ...toSystem(A, b), network }, options);
  }

  async network(definition, options) {
    return this.#live(toEdgeSystem(definition), options);
  }

  async #live(system, given) {
    const { options: allOptions, x0, signal } = toOptions(given, SESSION_OPTIONS);
    const { name, aggregation, certified, ...otherOptions } = allOptions;

    const persistent = name !== undefined;
    const options = {
      ...otherOptions,
      live: true,
      persistent,
      // A name makes the request idempotent, so every session gets one.
      session_id: name ?? randomId(),
      // With this, the server ends an idle session whose program never closed it, in spite of that name.
      linger_ms: persistent ? undefined : LINGER_MS,
      cost_aggregation: aggregation,
      swarm_enabled: certified,
    };
    const body = { ...encodeSystem(system, x0), options };

    try {
      const session = await this.#create(body, signal);
      return new RemoteLive(session, persistent ? undefined : () => this.delete(session.id));
    } catch (error) {
      if (signal?.aborted && !persistent) this.#discard(options.session_id);
      throw error;
    }
  }

  /**
   * @param {string} name
   * @param {api.Abortable} [options]
   */
  async open(name, { signal } = {}) {
    const path = sessionPath(name);
    const query = { include_agents: 'false' };
    const status = await this.#http.request('GET', path, { query, signal }).catch(async error => {
      if (!(error instanceof PermissionDenied)) throw error;
      // A key with only the permission `change` cannot read the status. An empty batch shows that the session exists.
      await this.#http.request('POST', `${path}/costs`, { body: [], signal });
      return { session_id: name, internal_id: name, unknowns: NaN };
    });
    return new RemoteLive(new Session(this.#http, status));
  }

  /** @param {api.Abortable} [options] */
  async sessions({ signal } = {}) {
    // A session that ends meanwhile can be on two pages.
    const sessions = new Map();
    let after;
    do {
      const page = await this.#http.request('GET', 'sessions', { query: { limit: 1000, after }, signal });
      for (const session of page.sessions) sessions.set(session.internal_id, session);
      after = page.next;
    } while (after);
    return [...sessions.values()];
  }

  /**
   * @param {string} name
   * @param {api.Abortable} [options]
   */
  async delete(name, { signal } = {}) {
    try {
      await this.#http.request('DELETE', sessionPath(name), { signal });
    } catch (error) {
      if (!(error instanceof SessionNotFound)) throw error;
    }
  }

  async #create(body, signal) {
    return new Session(this.#http, await this.#http.request('POST', 'sessions', { body, signal }));
  }

  async #solveAs(name, body, signal) {
    try {
      return await solveOnce(await this.#create(body, signal), signal);
    } finally {
      const discarded = this.#discard(name);
      if (!signal?.aborted) await discarded;
    }
  }

  /** Tries once to delete a session that would otherwise expire. */
  #discard(name) {
    return this.#http.attempt('DELETE', sessionPath(name)).catch(() => {});
  }
}
