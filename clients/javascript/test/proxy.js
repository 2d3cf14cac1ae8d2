// A TCP proxy that balances connections over servers, and injects faults.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';

/**
 * Starts a proxy for `proxy.targets`, a list of URLs. `proxy.intercept({ direction, request, chunk })` sees each chunk,
 * with the request line that it belongs to. It can return `cut` to forward a part of the chunk and disconnect, or
 * `silence` to drop everything on that connection from then on.
 */
export async function startProxy(targets) {
  const proxy = { targets, intercept: () => {}, connections: new Set() };
  let count = 0;
  const server = createServer({ noDelay: true }, client => {
    const { hostname: host, port } = new URL(proxy.targets[count++ % proxy.targets.length]);
    relay(proxy, client, connect({ host, port, noDelay: true }));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  proxy.url = `http://127.0.0.1:${server.address().port}`;
  proxy.stop = () => {
    for (const { client } of proxy.connections) client.destroy();
    server.close();
  };
  return proxy;
}

function relay(proxy, client, server) {
  const connection = { client, request: '', closed: new Promise(resolve => client.on('close', resolve)) };
  let fault;
  proxy.connections.add(connection);
  connection.closed.then(() => proxy.connections.delete(connection));

  for (const [direction, from, to] of [
    ['request', client, server],
    ['response', server, client],
  ]) {
    from
      .on('error', () => {})
      .on('close', () => to.destroySoon())
      .on('data', chunk => {
        if (fault) return;
        connection.request = /^[A-Z]+ \/\S*/.exec(chunk.toString('latin1', 0, 1000))?.[0] ?? connection.request;
        fault = proxy.intercept({ direction, request: connection.request, chunk });
        if (!fault) to.write(chunk);
        if (fault !== 'cut') return;
        to.write(chunk.subarray(0, chunk.length >> 1));
        from.destroy();
      });
  }
}
