// Opens, updates and verifies a live session over a WebSocket, then closes the socket. Also checks how the
// server closes a second socket that sends a binary message.
import { withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  await page.goto(url);
  return page.evaluate(async () => {
    const socketUrl = `${location.origin.replace('http', 'ws')}/ws/solver`;
    const waitForClose = socket =>
      new Promise(resolve => {
        socket.onclose = ({ code, reason, wasClean }) => resolve({ code, reason, wasClean });
      });

    const socket = new WebSocket(socketUrl);
    const result = { x: [] };
    const closed = waitForClose(socket);
    socket.onopen = () =>
      socket.send(
        JSON.stringify({
          type: 'solve_request',
          request_id: 'open',
          matrix: [
            [4, 0, 0],
            [0, 4, 0],
            [0, 0, 4],
          ],
          vector: [4, 8, 8],
          options: { live: true },
        }),
      );

    let sessionId;
    let solvedVersion;
    let isUnsubscribing = false;
    socket.onmessage = ({ data }) => {
      const message = JSON.parse(data);
      if (message.request_id === 'open') {
        sessionId = message.session_id;
        const b_updates = [{ index: 0, old_value: 4, new_value: 8 }];
        socket.send(JSON.stringify({ type: 'cost_update', session_id: sessionId, b_updates }));
      } else if (message.type === 'cost_acknowledgement') {
        result.version = message.system_version;
        socket.send(JSON.stringify({ type: 'verify', session_id: sessionId, exhaustive: true }));
      } else if (message.in_reply_to === 'verify') {
        result.verified = message.verified;
      } else if (message.type === 'iteration_update') {
        const { indices, values } = message.x_partial;
        for (const [i, index] of indices.entries()) {
          result.x[index] = values[i];
        }
        solvedVersion = message.system_version;
      } else if (message.type === 'unsubscribed') {
        socket.close(1000, 'done');
      }
      if (result.verified !== undefined && solvedVersion === 1 && !isUnsubscribing) {
        isUnsubscribing = true;
        socket.send(JSON.stringify({ type: 'unsubscribe', session_id: sessionId }));
      }
    };
    result.close = await closed;

    const binarySocket = new WebSocket(socketUrl);
    binarySocket.onopen = () => binarySocket.send(new Uint8Array([1, 2, 3]));
    result.binary_close = await waitForClose(binarySocket);
    return result;
  });
});
