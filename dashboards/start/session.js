// The displayed session: a live system of the `weir-solver` package, and its latest state.

import { handleProblem } from '../common/access.js';
import { backend } from './backend.js';

/** Maximum number of entries of x that the page follows. Of a larger system, it follows only those that it draws. */
const MAX_FOLLOWED_ENTRIES = 10_000;

/** Returns whether a state is from a solve from scratch, whose x is incomplete. Only those have no error bound. */
export const isPreview = state => !state.converged && !state.error && state.errorBoundKind === 'none';

/** Converts an error of the package to the form that `apiFetch` throws. */
export const toPageError = error =>
  error.problem ? handleProblem(error.problem) : Object.assign(error, { detail: error.message });

export class Session {
  /**
   * Takes the session's status. `handlers` has the callbacks `onState`, `onFrame`, `onConnect`, `onRetry` and `onFailure`.
   * After `onRetry` the package reconnects by itself. After `onFailure` it takes a call of `connect`.
   */
  constructor({ session_id, internal_id, live, unknowns }, handlers) {
    Object.assign(this, {
      name: session_id,
      /** Requests use the internal ID, because the name can be given to another session. */
      id: internal_id,
      isLive: live,
      handlers,
      /** The solution, at the followed indices. It is incomplete while `hasSolution` is false. */
      x: new Float64Array(unknowns),
      hasSolution: false,
      settledVersion: -1,
      /** The number of updates that this page has sent. */
      sentUpdates: 0,
      /** Updates that await a solution that is newer than their `version`. */
      pendingUpdates: new Set(),
    });
    this.select(unknowns);
  }

  /** Follows all of a small system. Of a large one, follows the entries at `indices`, or only progress without them. */
  select(unknowns, indices = []) {
    const follow = unknowns <= MAX_FOLLOWED_ENTRIES ? 'all' : indices;
    if (String(follow) === String(this.follow ?? 'nothing')) return;
    Object.assign(this, { follow, hasSolution: false, hasEnded: false });
    this.connect();
  }

  /** Returns the live system of the package. */
  async open() {
    const system = this.system ?? (await backend.open(this.id));
    this.system ??= system;
    return this.system;
  }

  /** Follows the states of the system until `close`. */
  async connect() {
    if (this.hasEnded) return;
    this.close();

    this.subscription = new AbortController();
    const { signal } = this.subscription;
    const { handlers } = this;
    const indices = this.follow === 'all' ? undefined : this.follow;
    const onFrame = frame => {
      if (!signal.aborted) this.handleFrame(frame);
    };
    const onConnection = error => {
      if (signal.aborted) return;
      if (!error) handlers.onConnect();
      // The first attempt to reconnect usually succeeds, as after an eviction.
      else if (!this.isConnected) handlers.onRetry(toPageError(error));
      this.isConnected = !error;
    };

    try {
      for await (const state of (await this.open()).states({ indices, signal, onFrame, onConnection })) {
        if (!signal.aborted) this.handleState(state, indices);
      }
      if (!signal.aborted) this.end();
    } catch (error) {
      if (signal.aborted) return;
      // The system has been replaced by a smaller one, which the new stream reports.
      if (error.code === 'unknown-index') return this.select(Infinity);
      // A system that has lost an update in a failover rejects all calls, so it is opened again.
      this.system = null;
      if (error.name === 'UpdateLost') return this.connect();
      this.close();
      handlers.onFailure(toPageError(error));
    }
  }

  close() {
    this.subscription?.abort();
    this.isConnected = false;
    this.resolveUpdates(Infinity);
  }

  /** Stops following the system for good. */
  end() {
    this.hasEnded = true;
    this.close();
  }

  handleFrame(frame) {
    if (frame.type === 'system_replaced') this.hasSolution = false;
    // While other clients keep sending updates, no state has converged, but earlier versions are settled.
    if (frame.x_partial) this.reportedVersion = frame.settled_version;
    this.handlers.onFrame(frame);
  }

  handleState(state, indices) {
    Object.assign(this, { state, isConnected: true, hasSolution: indices?.length !== 0 && !isPreview(state) });
    if (!indices) this.x = state.x;
    else if (this.x.length !== state.size) this.x = new Float64Array(state.size);
    for (const [i, index] of indices?.entries() ?? []) {
      this.x[index] = state.x[i];
    }
    if (state.converged || state.error) this.settledVersion = state.version;
    else this.settledVersion = Math.max(this.settledVersion, this.reportedVersion ?? -1);
    this.handlers.onState(state);
    this.resolveUpdates(this.settledVersion);
  }

  resolveUpdates(settledVersion) {
    for (const update of this.pendingUpdates) {
      if (update.version >= settledVersion) continue;
      this.pendingUpdates.delete(update);
      update.resolve();
    }
  }

  /** Calls `add`, `set` or `setEdge` of the system, and waits until the result is solved or found to be unsolvable. */
  async update(change, index, value) {
    if (!this.isConnected || !this.state) throw new Error('not connected to the session');
    const { version } = this.state;
    this.sentUpdates++;
    await this.system[change](index, value).catch(error => {
      this.sentUpdates--;
      throw toPageError(error);
    });
    if (this.subscription.signal.aborted || this.settledVersion > version) return;
    await new Promise(resolve => this.pendingUpdates.add({ version, resolve }));
  }
}
