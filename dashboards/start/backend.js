// Where systems are solved: on the server that serves this page, or in WebAssembly. `data-backend` of the body selects
// the backend, and `data-only` marks the elements that belong to one of them.

import * as weir from '../../client/index.js';
import { apiFetch, fetchWithCredentials } from '../common/access.js';
import { examples } from './examples.js';

/** The URL of the server that serves this page, without a final slash. Behind a proxy, it may have a path. */
const SERVER_URL = new URL('.', location).href.replace(/\/$/, '');

/** Returns whether a session is over for good. It outlives a server shutdown, an eviction and a failover. */
export const isFinal = endReason =>
  Boolean(endReason) && !['draining', 'evicted', 'moved', 'access_ended'].includes(endReason);

/** How long the server retains a session without subscribers, so that it survives a reload or a hidden tab. */
const LINGER_MS = 120_000;

const serverBackend = {
  /** The URL of the server, if there is one. */
  url: SERVER_URL,

  /** Remembers this page's session across a reload. */
  storage: sessionStorage,

  /** Creates a live session from the named example, or from files or a JSON request. Returns its internal ID. */
  async create(example, files, options) {
    const { json, ...parts } = files ?? (await examples[example].loadFiles(apiFetch));
    const query = new URLSearchParams({ ...options, live: true, linger_ms: LINGER_MS, follow: 'progress' });
    if (example) query.set('session_id', `${example}-${Math.random().toString(36).slice(2, 8)}`);

    const form = new FormData();
    for (const [name, values] of Object.entries(parts))
      for (const value of [values ?? []].flat()) form.append(name, value);
    const request = json ? { body: json, headers: { 'content-type': 'application/json' } } : { body: form };

    const controller = new AbortController();
    const response = await apiFetch(`api/v1/solve-stream?${query}`, {
      ...request,
      method: 'POST',
      signal: controller.signal,
    });
    controller.abort();

    const name = response.headers.get('weir-session-id');
    return example ? (await this.status(name)).internal_id : name;
  },

  /** Returns the status of the session with this name or internal ID, if it exists. */
  status: name =>
    apiFetch(`api/v1/sessions/${name}?include_agents=false`).then(
      response => response.json(),
      error => {
        if (error.status !== 404) throw error;
      },
    ),

  /** Returns the session as a `Live` of the package. Its requests use the credentials that are current at the time. */
  open: async id => weir.connect(SERVER_URL, { fetch: fetchWithCredentials }).open(id),

  /** Returns the layout, if it is ready. A session that has converged and ended has none, so its x is drawn as a profile. */
  async layout(id) {
    try {
      return await (await apiFetch(`api/v1/sessions/${id}/picture`)).json();
    } catch (error) {
      if (!['session-ended', 'solution-not-ready', 'busy'].includes(error.code)) throw error;
      const { end_reason, unknowns, system_version } = await (await apiFetch(`api/v1/sessions/${id}`)).json();
      if (end_reason === 'converged') return { kind: 'profile', edges: [], unknowns, system_version };
      if (isFinal(end_reason)) throw error;
    }
  },
};

/** Solves the examples that build-static.mjs has written. The ID of a session is the name of its example. */
const wasmBackend = {
  /** A reload discards the systems, so there is nothing to remember. */
  storage: { getItem: () => null, setItem() {} },

  sessions: new Map(),

  async create(example) {
    const response = await fetch(`examples/${example}.json`);
    if (!response.ok) throw new Error(`cannot load ${response.url}: HTTP status ${response.status}`);
    const { A, b, network, layout } = await response.json();
    const system = await (network ? weir.network(network) : weir.live(A, b));
    this.sessions.get(example)?.system.close();
    this.sessions.set(example, { system, layout, edges: network?.edges.length });
    return example;
  },

  async status(id) {
    const { system, edges } = this.sessions.get(id) ?? {};
    return system && { session_id: id, internal_id: id, live: true, unknowns: system.size, network: { edges } };
  },

  async open(id) {
    return this.sessions.get(id).system;
  },

  /** The editor updates the layout's couplings in place, so they stay those of the system. */
  async layout(id) {
    return this.sessions.get(id).layout;
  },
};

export const backend = { server: serverBackend, wasm: wasmBackend }[document.body.dataset.backend];
