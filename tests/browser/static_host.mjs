import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { extname, join } from 'node:path';

const PREFIX = '/demos/weir/';
const TYPES = { '.html': 'text/html', '.css': 'text/css', '.js': 'text/javascript' };

/** Serves `directory` below a path prefix, so that absolute links fail, and returns its URL. */
export async function serveDirectory(directory) {
  const host = createServer(async ({ url }, response) => {
    const file = url.slice(PREFIX.length) || 'index.html';
    const body = url.startsWith(PREFIX) && (await readFile(join(directory, file)).catch(() => {}));
    response
      .writeHead(body ? 200 : 404, { 'content-type': TYPES[extname(file)] ?? 'application/octet-stream' })
      .end(body || '');
  })
    .listen(0, '127.0.0.1')
    .unref();
  await once(host, 'listening');
  return `http://127.0.0.1:${host.address().port}${PREFIX}`;
}
