// What-if queries, inputs, outputs and watches of a session.

import { encodeCase } from '../edits.js';
import { ServerError, SolveError } from '../errors.js';
import { decodeInputs } from '../named_inputs.js';
import { checkUsableDespite, decodeCase, decodeOutputs, recordAlerts } from '../network.js';
import { problemError } from './problems.js';
import { findFailure, maxWaitMs } from './solution.js';
import { Subscription } from './subscription.js';

/** @import { Session } from './session.js' */

/** The server splits the list at commas, and then decodes each name. A plain `limits` would be the keyword. */
function encodeNames(names) {
  const list = names?.map(encodeURIComponent).join();
  return list === 'limits' ? '%6Cimits' : list;
}

/** @param {Session} session */
export async function readInputs(session, { names, state, signal }) {
  const query = { names: encodeNames(names), state };
  return decodeInputs(await session.request('GET', '/inputs', { query, signal }));
}

/**
 * Returns the outputs once the system has been solved, apart from its unbalanced islands.
 * @param {Session} session
 */
export async function readOutputs(session, { names, signal }) {
  const query = { names: encodeNames(names), wait_ms: maxWaitMs(session) };
  for (;;) {
    try {
      return decodeOutputs(await session.request('GET', '/outputs', { query, signal }));
    } catch (error) {
      const isPending = /** @type {{ code?: string }} */ (error)?.code === 'solution-not-ready';
      if (!isPending && !(error instanceof SolveError)) throw error;
    }

    const failure = await findFailure(session, signal);
    if (!failure) continue;
    const result = await session.request('GET', '/outputs', { query: { ...query, settled: 0 }, signal });
    checkUsableDespite(failure, result.outputs);
    return decodeOutputs(result);
  }
}

/**
 * Starts a what-if query, and returns its results. A broken response is not retried, as the system may have changed.
 * @param {Session} session
 */
export async function startWhatIf(session, { cases, report, signal }) {
  const body = { cases: cases === 'each_edge' ? cases : cases.map(encodeCase), report };
  const lines = await session.http.retry(() => session.frames({ body, signal }, '/what-if'), signal);
  return decodeWhatIf(lines, report);
}

async function* decodeWhatIf(lines, report) {
  let started;
  let isComplete = false;
  for await (const line of lines) {
    if (line.type === 'what_if_started') started = line;
    else if (line.type === 'what_if_ended') isComplete = true;
    else if (line.type === 'case') yield decodeCase(line, started, report);
    else if (line.type === 'case_error') yield decodeCase(line, started, report, problemError(line.problem));
  }
  if (isComplete) return;
  throw new ServerError('incomplete-response', 'the response ended before its last case', {
    hint: 'repeat the query',
    retryAfterMs: 0,
  });
}

/**
 * Returns what ends the alerts `names`. An output that was removed, or has left its limits again since, gets no value.
 * @param {Session} session
 */
async function readCleared(session, names, signal) {
  if (!names.length) return [];
  const { outputs } = await session.request('GET', '/outputs', {
    query: { settled: 0, wait_ms: maxWaitMs(session) },
    signal,
  });
  const within = new Map(outputs.filter(({ state }) => state === 'within').map(output => [output.name, output]));
  return names.map(name => within.get(name) ?? { name, value: null, error_bound_kind: 'none', state: 'within' });
}

const newerFrame = (first, second) => (second.system_version > first.system_version ? second : first);

/**
 * Publishes the named outputs, or those whose state differs from the one that the consumer has last taken.
 * @param {Session} session
 */
export function watchOutputs(session, { names, deadBand }, publish, signal) {
  const received = new Map();
  const taken = new Map();
  const pending = new Map();
  let hasStarted = false;
  let hasMissedChanges = false;
  let isNewConnection;

  const takeChanges = lastFrame => {
    const changes = [...pending.values()];
    if (hasStarted && !changes.length && !hasMissedChanges) return undefined;
    const outputs = changes.map(({ output }) => output);
    // A resumed stream sends earlier versions after its first frame, so the last frame may be older than these values.
    const frame = changes.map(change => change.frame).reduce(newerFrame, lastFrame);
    const result = { ...decodeOutputs({ ...frame, outputs }), ...(hasMissedChanges && { missedChanges: true }) };

    hasStarted = true;
    hasMissedChanges = false;
    pending.clear();
    recordAlerts(taken, outputs);
    return result;
  };

  const onOutputs = async frame => {
    if (names) return publish(() => decodeOutputs(frame));

    let { outputs } = frame;
    if (isNewConnection) {
      // A connection starts with all alerts instead of the changes.
      const current = new Set(outputs.map(({ name }) => name));
      const cleared = [...received.keys()].filter(name => !current.has(name));
      outputs = outputs.concat(await readCleared(session, cleared, signal));
      isNewConnection = false;
    }

    recordAlerts(received, outputs);
    const header = { ...frame, outputs: undefined };
    for (const output of outputs) {
      if (output.state === (taken.get(output.name) ?? 'within')) pending.delete(output.name);
      else pending.set(output.name, { output, frame: header });
    }
    if (frame.missed_changes) hasMissedChanges = true;
    publish(() => takeChanges(frame));
  };

  const onConnection = () => {
    isNewConnection = true;
  };
  const onFrame = ({ problem }) => {
    if (problem?.category === 'unknown_name') throw problemError(problem);
    if (problem?.category !== 'capacity') return;
    console.warn(`weir: the watch is paused until the server has enough memory: ${problem.detail}`);
  };

  const query = { outputs: encodeNames(names) ?? 'limits', dead_band: deadBand };
  return new Subscription(session, { indices: [], query, onOutputs, onFrame, onConnection }, () => {}, signal).run();
}
