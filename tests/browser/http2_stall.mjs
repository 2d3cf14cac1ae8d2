// Opens two streams on one HTTP/2 connection and does not read the first until the server has ended its
// session. Prints how the stalled stream ended and how many bytes the other one received afterward.
import http2 from 'node:http2';

const client = http2.connect(process.argv[2]);
client.on('error', error => {
  throw error;
});

function request(method, path, body) {
  const headers = { ':method': method, ':path': path, 'content-type': 'application/json' };
  const stream = client.request(headers, { endStream: body === undefined });
  if (body !== undefined) stream.end(body);
  const closed = new Promise(resolve => {
    stream.on('error', () => {});
    stream.on('close', () => resolve(stream.rstCode));
  });
  const responded = new Promise(resolve => stream.on('response', resolve));
  return { stream, closed, responded };
}

async function fetchStatus(sessionId) {
  const { stream } = request('GET', `/api/v1/status/${sessionId}`);
  let text = '';
  for await (const chunk of stream) text += chunk;
  return JSON.parse(text);
}

// This solve runs for minutes and publishes all 1,000 entries of x after every iteration.
const n = 1000;
const range = [...Array(n).keys()];
const body = JSON.stringify({
  matrix: {
    rows: n,
    cols: n,
    data: {
      values: [...range.map(() => 2), ...range.slice(1).flatMap(() => [-1, -1])],
      row_indices: [...range, ...range.slice(1).flatMap(i => [i, i - 1])],
      col_indices: [...range, ...range.slice(1).flatMap(i => [i - 1, i])],
    },
  },
  vector: range.map(() => 1),
  method: 'jacobi',
  options: {
    damping: 0.01,
    tolerance: 1e-12,
    max_iterations: 100000000,
    update_every: 1,
    max_x_partial_entries: 'all',
  },
});

const stalled = request('POST', '/api/v1/solve-stream', body);
const active = request('POST', '/api/v1/solve-stream', body);
let bytes = 0;
active.stream.on('data', chunk => {
  bytes += chunk.length;
});
const sessionId = (await stalled.responded)['weir-session-id'];
let status;
do status = await fetchStatus(sessionId);
while (status.state !== 'ended');
const bytesAtReset = bytes;
await new Promise(resolve => {
  active.stream.on('data', () => {
    if (bytes > bytesAtReset + 1e6) resolve();
  });
  active.stream.on('close', resolve);
});
const bytes_after_reset = bytes - bytesAtReset;
stalled.stream.resume();
const reset_code = await stalled.closed;
const connection_closed = client.closed || client.destroyed;
active.stream.close();
client.destroy();
console.log(JSON.stringify({ reason: status.end_reason, bytes_after_reset, reset_code, connection_closed }));
process.exit(0);
