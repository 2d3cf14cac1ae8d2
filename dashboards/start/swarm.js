// The panel above a session: its owner, verification, drift, certificate, doubtful inputs, agents and events.

import { access, fetchWithCredentials, pollDelayMs } from '../common/access.js';
import { $ } from '../common/dom.js';
import { createFacts, createNote, createState, updateChildren } from '../common/elements.js';
import { countOf, formatBound, formatClock, formatCount, formatVersion } from '../common/format.js';
import { renderAgents } from './agents.js';
import { DoubtfulInputs } from './doubtful_inputs.js';
import { EventList, ownerOf } from './events.js';

const POLL_INTERVAL_MS = 1000;

/** With a key or a link, requests are rate limited. Events still cause a refresh, after `POLL_INTERVAL_MS`. */
const LIMITED_POLL_INTERVAL_MS = 15_000;

/** Frames after which the status has changed, although they are not events of their own. */
const CHANGE_FRAMES = ['agent_changed', 'restored'];

function describeOwner(status) {
  const { name, address } = ownerOf(status) ?? {};
  if (!name) return undefined;

  const { from = 'another node', timestamp } = status.takeover ?? {};
  return [name, createNote(timestamp ? `took over from ${from} at ${formatClock(timestamp)}` : address)];
}

function describeVerification({ enabled, checks, failed_checks, last_check }) {
  if (!last_check) return enabled ? 'Not checked yet' : 'Disabled';

  const { faults, verified, rows_probed, timestamp } = last_check;
  const passed = verified ? ['Passed', 'ok'] : ['Not converged when checked', 'muted'];
  const state = createState(...(Number.isInteger(faults.first_row) ? ['Faulty rows', 'error'] : passed));
  const totals = `${countOf(checks, 'check')}, ${formatCount(failed_checks)} with faults`;
  return [state, createNote(`${countOf(rows_probed, 'row')} at ${formatClock(timestamp)} · ${totals}`)];
}

/** Stands in for the verification after a gap, because a check of an incomplete system proves nothing. */
function describeFeedGap({ feeds, missed_feed_updates }) {
  if (!missed_feed_updates) return undefined;

  const names = feeds.filter(({ gaps }) => gaps > 0).map(({ feed }) => feed);
  return [createState('Not possible', 'error'), createNote(`updates of ${names.join(' and ')} may be missing`)];
}

function describeDrift({ drift_detections, corrections }) {
  const state = drift_detections
    ? createState(countOf(drift_detections, 'detection'), 'warning')
    : createState('None', 'ok');
  return [state, createNote(countOf(corrections, 'correction'))];
}

function describeCertificate(status, certificate) {
  const validators = (status.swarm_nodes ?? []).filter(node => node.role === 'validator');
  if (!validators.length) return undefined;
  if (!certificate) return createState('None yet', 'warning');

  const { statement, signatures } = certificate;
  const signers = signatures.map(({ validator }) => validator).sort();
  const failed = validators.filter(({ last_vote }) => last_vote && last_vote.outcome !== 'confirmed');
  const notes = [
    `version ${formatVersion(statement.system_version)}, relative residual ≤ ${formatBound(statement.relative_residual_bound)}`,
    ...failed.map(({ name, last_vote }) => `${name}: ${last_vote.outcome.replaceAll('_', ' ')}`),
  ];
  return [createState(`Signed by ${signers.join(', ')}`, 'ok'), createNote(notes.join(' · '))];
}

export class SwarmPanel {
  #onStatus;
  #controller;
  #events;
  #certificate;
  #doubtful;
  /** The time at which the next refresh is due. */
  #dueAt;

  /** Calls `onStatus` with each status of the session. */
  constructor(onStatus) {
    this.#onStatus = onStatus;
  }

  /** Shows the session with this status, and refreshes it until `stop`. */
  async follow(status) {
    this.stop();
    this.#controller = new AbortController();
    this.#events = new EventList();
    this.#certificate = undefined;
    this.#doubtful = new DoubtfulInputs();
    this.#render(status);

    const { signal } = this.#controller;
    const needsRequest =
      status.membership || status.doubtful_inputs || status.verification_state?.certified_version !== undefined;
    this.#dueAt = needsRequest ? 0 : performance.now() + this.#intervalMs();
    while (!signal.aborted) {
      if (!document.hidden && performance.now() >= this.#dueAt) await this.#refresh(status.internal_id, signal);
      await new Promise(resolve => setTimeout(resolve, Math.max(POLL_INTERVAL_MS, 4 * pollDelayMs())));
    }
  }

  stop() {
    this.#controller?.abort();
    this.#events = undefined;
    $('swarm').hidden = true;
  }

  addFrame(frame) {
    if (this.#events?.addFrame(frame) || CHANGE_FRAMES.includes(frame.type)) this.#dueAt = 0;
    if (frame.x_partial && (frame.doubtful_inputs ?? 0) !== this.#doubtful?.count) this.#dueAt = 0;
  }

  #intervalMs() {
    return access.key || access.link ? LIMITED_POLL_INTERVAL_MS : POLL_INTERVAL_MS;
  }

  async #refresh(id, signal) {
    this.#dueAt = performance.now() + this.#intervalMs();
    const doubtful = this.#doubtful;
    const read = async resource => {
      const response = await fetchWithCredentials(`api/v1/sessions/${id}${resource}`, { signal });
      if (!response.ok) throw new Error(`HTTP status ${response.status}`);
      return response.json();
    };

    try {
      const status = await read('');
      const version = status.verification_state?.certified_version;
      const isNewer = version > (this.#certificate?.statement.system_version ?? -1);
      // If the request fails, the previous certificate stays, with its version.
      const certificate = isNewer ? await read('/certificate?settled=0').catch(() => undefined) : undefined;
      await doubtful.load(status, read);
      signal.throwIfAborted();

      this.#certificate = certificate ?? this.#certificate;
      this.#render(status);
      if (status.state === 'ended') this.#controller.abort();
    } catch {
      // The stream fails too, and the page's status explains why.
      if (!signal.aborted) this.#markStale(true);
    }
  }

  #markStale(isStale) {
    $('swarm').classList.toggle('stale', isStale);
    $('swarm-stale').hidden = !isStale;
  }

  #render(status) {
    const verification = status.verification_state;
    const facts = {
      Owner: describeOwner(status),
      Verification: describeFeedGap(status) ?? (verification && describeVerification(verification)),
      Drift: verification && describeDrift(verification),
      Certificate: describeCertificate(status, this.#certificate),
    };
    updateChildren($('facts'), createFacts(facts));

    this.#doubtful.render(status);
    // The browser's clock may differ from the server's.
    renderAgents(status, Date.parse(status.opened_at) + status.elapsed_ms);
    this.#events.addStatus(status);

    this.#markStale(false);
    $('swarm').hidden = false;
    this.#onStatus(status);
  }
}
