// What-if queries, outputs and watches of a session.

import { ServerError } from '../errors.js';
import { decodeCase, decodeOutputs, decodeValue } from '../network.js';
import { encodeCase } from './encoding.js';
import { problemError } from './problems.js';
import { maxWaitMs } from './solution.js';
import { Subscription } from './subscription.js';

/** The server splits the list at commas, and then decodes each name. A plain `limits` would be the keyword. */
const encodeNames = names => names?.map(encodeURIComponent).join().replace(/^limits$/, '%6Cimits');

/** Returns the outputs once the system has been solved or found to be unsolvable. */
export async function readOutputs(session, { names, signal }) {
  const query = { names: encodeNames(names), settled: 1, wait_ms: maxWaitMs(session) };
  for (;;) {
    const result = await session.request('GET', '/outputs', { query, signal });
    if (result.converged) return decodeOutputs(result);
    const status = await session.request('GET', '/solution', { query: { indices: 0 }, signal });
    if (status.system_version === result.system_version && (status.unsolvable_reason || status.end_reason)) return decodeOutputs(result);
  }
}

/** Starts a what-if query, and returns its results. A broken response is not retried, as the system may have changed. */
export async function startWhatIf(session, { cases, report, signal }) {
  const body = { cases: Array.isArray(cases) ? cases.map(encodeCase) : cases, report };
  return decodeWhatIf(await session.http.retry(() => session.frames({ body, signal }, '/what-if'), signal), report);
}

async function* decodeWhatIf(lines, report) {
  let started, isComplete = false;
  for await (const line of lines) {
    if (line.type === 'what_if_started') started = line;
    else if (line.type === 'what_if_ended') isComplete = true;
    else if (line.type === 'case') yield decodeCase(line, started, report);
    else if (line.type === 'case_error') yield decodeCase(line, started, report, problemError(line.problem));
  }
  if (isComplete) return;
  throw new ServerError('incomplete-response', 'the response ended before its last case', { hint: 'repeat the query', retryAfterMs: 0 });
}

/** Publishes the named outputs, or those that are not within their limits, whenever the server reports them. */
export function watchOutputs(session, { names, deadBand }, publish, signal) {
  /** Each connection starts with all of these, and then reports only the changes. */
  const current = new Map();
  const onOutputs = ({ system_version: version, outputs: reported }) => {
    for (const output of reported) {
      if (names || output.state !== 'within') current.set(output.name, output);
      else current.delete(output.name);
    }
    const outputs = [...current.values()];
    publish(() => ({ version, outputs: outputs.map(decodeValue) }));
  };
  const onFrame = ({ problem }) => {
    if (problem?.type !== '/problems/insufficient-memory') return;
    console.warn(`weir: the watch is paused until the server has enough memory: ${problem.detail}`);
  };
  const query = { outputs: encodeNames(names) ?? 'limits', dead_band: deadBand };
  return new Subscription(session, { indices: [], query, onOutputs, onFrame, onConnection: () => current.clear() }, () => {}, signal).run();
}
