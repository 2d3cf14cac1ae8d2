// Subscribes to a session with both an EventSource and a WebSocket while the test restarts the server.
// Prints `ready` when both have received the first solution. Prints what each has received once both have
// seen the session restored and x[0] = 3.
import { withPage } from './chromium.mjs';

const [url, sessionId] = process.argv.slice(2);
await withPage(async page => {
  await page.exposeFunction('ready', () => process.stdout.write('ready\n'));
  await page.goto(url);
  return page.evaluate(async sessionId => {
    const frameTypes = [
      'session_opened',
      'iteration_update',
      'costs_accepted',
      'convergence_signal',
      'verification_result',
      'prepared',
      'solution',
      'snapshot',
      'gap',
      'restored',
      'durability',
      'heartbeat',
      'error',
      'end',
    ];
    const newSubscriber = () => ({ x: [], kinds: [], sequences: [], gaps: [], connections: 0 });
    const subscribers = { source: newSubscriber(), socket: newSubscriber() };
    let finish;
    let isReady = false;
    const finished = new Promise(resolve => {
      finish = resolve;
    });
    const recordFrame = (subscriber, frame) => {
      subscriber.kinds.push(frame.type);
      subscriber.sequences.push(frame.sequence);
      subscriber.version = frame.system_version;
      if (frame.type === 'gap') subscriber.gaps.push(frame.from_sequence);
      if (frame.x) subscriber.x = frame.x;
      for (const [i, index] of frame.x_partial?.indices.entries() ?? []) {
        subscriber.x[index] = frame.x_partial.values[i];
      }
      const both = Object.values(subscribers);
      if (!isReady && both.every(({ kinds }) => kinds.includes('solution'))) {
        isReady = true;
        window.ready();
      }
      if (both.every(({ kinds, x }) => kinds.includes('restored') && Math.abs(x[0] - 3) < 1e-6)) finish();
    };

    const source = new EventSource(`/api/v1/sessions/${sessionId}/stream`);
    source.onopen = () => subscribers.source.connections++;
    for (const type of frameTypes)
      source.addEventListener(type, event => {
        recordFrame(subscribers.source, JSON.parse(event.data));
      });

    const connect = () => {
      const subscriber = subscribers.socket;
      const socket = new WebSocket(`${location.origin.replace('http', 'ws')}/ws/solver`);
      socket.onopen = () => {
        subscriber.connections++;
        const last = subscriber.sequences.at(-1);
        const from_sequence = last === undefined ? undefined : last + 1;
        socket.send(JSON.stringify({ type: 'subscribe', session_id: sessionId, from_sequence }));
      };
      socket.onmessage = ({ data }) => {
        const message = JSON.parse(data);
        if (message.sequence !== undefined) recordFrame(subscriber, message);
      };
      socket.onclose = () => setTimeout(connect, 100);
    };
    connect();
    await finished;
    return subscribers;
  }, sessionId);
});
