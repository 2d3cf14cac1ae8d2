// Drives the official TypeScript client. Usage: node client.mjs REVISION TARGET, where TARGET is a URL or the path of
// `weir`. The first line of output has the tools. Then each input line is a call, and gets one line with its result.
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';

const require = createRequire(new URL('../../.tools/', import.meta.url));
const { Client, StreamableHTTPClientTransport } = require('@modelcontextprotocol/client');
const { StdioClientTransport } = require('@modelcontextprotocol/client/stdio');

const [revision, target] = process.argv.slice(2);
const headers = process.env.BEARER ? { authorization: `Bearer ${process.env.BEARER}` } : {};
const mode = revision === '2025-11-25' ? 'legacy' : { pin: revision };
const client = new Client({ name: 'test', version: '1' }, { versionNegotiation: { mode } });
await client.connect(
  target.startsWith('http')
    ? new StreamableHTTPClientTransport(new URL(target), { requestInit: { headers } })
    : new StdioClientTransport({ command: target, args: ['mcp'] }),
);

const print = value => console.log(JSON.stringify(value));
// The client validates results against the output schemas that it has listed.
print({ revision: client.getNegotiatedProtocolVersion(), ...(await client.listTools()) });

function send({ uri, list, ...call }, options) {
  if (list === 'resources') return client.listResources();
  if (list === 'templates') return client.listResourceTemplates();
  return uri ? client.readResource({ uri }) : client.callTool(call, options);
}

for await (const line of createInterface({ input: process.stdin })) {
  const progress = [];
  const options = { timeout: 120_000, onprogress: ({ message }) => progress.push(message) };
  const result = send(JSON.parse(line), options);
  print({ ...(await result.catch(({ code, message }) => ({ error: { code, message } }))), progress });
}
await client.close();
