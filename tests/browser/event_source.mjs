// Opens a session with fetch and subscribes with an EventSource. The script never calls `close()`: it waits
// until the EventSource stops reconnecting, then prints every event and the number of connections.
import { withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  await page.goto(url);
  return page.evaluate(async () => {
    const body = JSON.stringify({
      matrix: [
        [4, 1, 0],
        [1, 4, 1],
        [0, 1, 4],
      ],
      vector: [1, 2, 3],
      method: 'jacobi',
      options: { update_every: 1 },
    });
    const headers = { 'content-type': 'application/json' };
    const response = await fetch('/api/v1/sessions', { method: 'POST', headers, body });

    const source = new EventSource(response.headers.get('location') + '/stream');
    const frameTypes = [
      'session_opened',
      'iteration_update',
      'prepared',
      'method_changed',
      'convergence_signal',
      'solution',
      'heartbeat',
      'end',
    ];
    const events = [];
    let connections = 0;
    source.onopen = () => connections++;

    return new Promise((resolve, reject) => {
      for (const type of frameTypes) {
        source.addEventListener(type, event => {
          events.push({ ...JSON.parse(event.data), id: event.lastEventId });
        });
      }
      source.onerror = () => {
        const lastType = events.at(-1)?.type;
        if (lastType !== 'end') reject(new Error(`the EventSource failed after the frame ${lastType}`));
        if (source.readyState === EventSource.CLOSED) resolve({ events, connections });
      };
    });
  });
});
