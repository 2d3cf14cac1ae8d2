// The agents of a session: their membership and their reports.

import { compareBytes, concatenate, fromHex, toHex, utf8 } from '../bytes.js';
import { ServerBusy } from '../errors.js';
import { checkOptionNames, describe, invalid, isName, toEdits } from '../input.js';
import { toNamedValues } from '../named_inputs.js';

/** @import * as api from '../index.js' */
/** @import { Session } from './session.js' */

/** In a signed report, the index of an entry that is given by its label. */
const LABELED = 2 ** 32 - 1;

/** The timestamp of the latest report of this program, in microseconds. An agent's reports must be ordered. */
let latestTimestamp = 0;

/** Checks the name of an agent, and that `options` has only `known` names with valid numbers. */
function check(agent, options, known) {
  if (!isName(agent)) throw invalid('invalid-request', 'agent', 'a name', describe(agent));

  checkOptionNames(options, known);
  for (const [name, value] of Object.entries(options)) {
    // JSON would turn NaN into null, which stands for the default.
    if (typeof value === 'number' && !Number.isFinite(value)) {
      throw invalid('invalid-request', name, 'a finite number', describe(value));
    }
  }
}

/** Returns a public key as hexadecimal text. */
async function encodeKey(key) {
  if (key === undefined || typeof key === 'string') return key;
  if (key instanceof CryptoKey) return toHex(await crypto.subtle.exportKey('raw', key));
  if (key instanceof Uint8Array || key instanceof ArrayBuffer) return toHex(key);
  throw invalid('invalid-request', 'publicKey', 'a CryptoKey, 32 bytes or hexadecimal text', describe(key));
}

/**
 * @param {Session} session
 * @param {string} agent
 * @param {api.JoinOptions} options
 */
export async function join(session, agent, options) {
  check(agent, options, ['publicKey', 'timeToLiveMs', 'signal']);
  const { publicKey, timeToLiveMs, signal } = options;

  const body = {
    session_id: session.id,
    node_id: agent,
    public_key: await encodeKey(publicKey),
    time_to_live_ms: timeToLiveMs,
  };
  return session.http.request('POST', 'swarm/join', { body, signal });
}

/** Returns a report, without its timestamp and its signature. */
export function toReport(agent, index, value, options) {
  check(agent, options, ['confidence', 'networkLatencyMs', 'timeToLiveMs', 'sign']);
  const { rows, cols, values } = toEdits('set', index, value);
  if (cols) throw invalid('invalid-costs', 'index', 'entries of b', 'entries of A');

  return {
    node_id: agent,
    local_costs: { indices: [...rows], values: [...values] },
    computation_confidence: options.confidence ?? 1,
    network_latency: options.networkLatencyMs,
    time_to_live_ms: options.timeToLiveMs,
  };
}

export function toInputReport(agent, values, options) {
  const inputs = Object.fromEntries(toNamedValues(values, 'values', 'invalid-costs'));
  return { ...toReport(agent, [], [], options), inputs };
}

export function toWithdrawal(agent, options) {
  check(agent, options, ['sign']);
  return { ...toReport(agent, [], [], {}), withdraw: true };
}

/**
 * Sends a report. Its timestamp makes a retry idempotent. The session's version does not advance, because a report that
 * is lost in a failover is superseded by the next.
 * @param {Session} session
 * @param {api.Signer} [sign]
 */
export async function sendReport(session, report, sign) {
  const timestamp = Math.max(1000 * Date.now(), latestTimestamp + 1);
  latestTimestamp = timestamp;

  const body = { type: 'cost_report', ...report, timestamp: timestamp / 1000 };
  if (sign) body.signature = toHex(await sign(signedBytes(session.id, report, timestamp)));
  await session.request('POST', '/costs', { body });
}

/** Returns the message that a signature covers. The manual gives its layout under "Signed reports". */
function signedBytes(internalId, report, timestamp) {
  if (!/^[0-9a-f-]{36}$/.test(internalId)) {
    throw invalid('invalid-request', 'sign', 'a session that was opened by its internal ID, or joined', internalId);
  }

  const { indices, values } = report.local_costs;
  const labels = indices.filter(index => typeof index === 'string').map(utf8);
  const hasTimeToLive = report.time_to_live_ms !== undefined;
  const inputs = signedInputs(report.inputs ?? {});
  const parts = [
    utf8('weir cost report 1'),
    fromHex(internalId.replaceAll('-', '')),
    BigInt64Array.of(BigInt(timestamp)),
    Float64Array.of(report.computation_confidence),
    Uint8Array.of((report.withdraw ? 1 : 0) + (hasTimeToLive ? 2 : 0) + (inputs.length ? 4 : 0)),
    BigInt64Array.from(hasTimeToLive ? [BigInt(Math.round(report.time_to_live_ms))] : []),
    Uint32Array.of(indices.length),
    Uint32Array.from(indices, index => (typeof index === 'string' ? LABELED : index)),
    // JSON has no negative zero.
    Float64Array.from(values, value => value + 0),
    ...labels.flatMap(label => [Uint32Array.of(label.length), label]),
    ...inputs,
    utf8(report.node_id),
  ];
  return concatenate(parts);
}

/**
 * Returns the parts of a signed message for the `values` of inputs, or none if there are no values.
 * @param {Record<string, number>} values
 */
function signedInputs(values) {
  const inputs = Object.entries(values).map(([name, value]) => ({ name: utf8(name), value }));
  if (!inputs.length) return [];

  // Strings compare by UTF-16 code units, whose order differs from that of the bytes beyond U+FFFF.
  inputs.sort((left, right) => compareBytes(left.name, right.name));
  const parts = inputs.flatMap(({ name, value }) => [Uint32Array.of(name.length), name, Float64Array.of(value + 0)]);
  return [Uint32Array.of(inputs.length), ...parts];
}

/** @param {Session} session */
export function listAgents(session, signal) {
  const check = status => {
    if (!status.agents_unavailable) return status.agents ?? [];
    throw new ServerBusy('busy', 'the session is too busy to list its agents', { retryAfterMs: 0 });
  };
  return session.request('GET', '', { check, signal });
}

/** @param {Session} session */
export async function removeAgent(session, agent, signal) {
  check(agent, {}, []);
  await session.request('DELETE', `/agents/${encodeURIComponent(agent)}`, { query: { at_least: undefined }, signal });
}
