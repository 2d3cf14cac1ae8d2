// Starts real servers for the tests. Their output goes to files in the temporary directory.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve as resolvePath } from 'node:path';

const running = new Set();
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

/** Returns the path of the `weir` binary. */
export function serverBinary() {
  if (!process.env.TEST_SERVER) throw new Error('set TEST_SERVER to the path of the weir binary');
  return resolvePath(process.env.TEST_SERVER);
}

/** Starts a program, and resolves when its output matches `ready`. */
async function start(program, flags, variables, ready) {
  const directory = mkdtempSync(join(tmpdir(), 'weir-test-'));
  const log = join(directory, 'log');
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('WEIR_'));
  const env = { ...Object.fromEntries(inherited), XDG_STATE_HOME: directory, ...variables };

  const logFile = openSync(log, 'w');
  const child = spawn(program, flags, { env, cwd: directory, stdio: ['ignore', 'pipe', logFile] });
  closeSync(logFile);
  running.add(child);
  const exited = once(child, 'close').finally(() => running.delete(child));

  const match = await new Promise((resolve, reject) => {
    let output = '';
    child.stdout.on('data', chunk => {
      output += chunk;
      if (ready.test(output)) resolve(ready.exec(output));
    });
    exited.then(() => reject(new Error(`${program} has exited:\n${output}${readFileSync(log)}`))).catch(reject);
  });

  const stop = async (signal = 'SIGKILL') => {
    child.kill(signal);
    await exited;
    rmSync(directory, { recursive: true, force: true });
  };
  return { match, directory, process: child, stop };
}

/** Starts `weir serve` on a free port, unless `flags` has `--bind`. `stop('SIGTERM')` drains it; `stop()` kills it. */
export async function startServer(flags = [], variables = {}) {
  const bind = flags.includes('--bind') ? [] : ['--bind', '127.0.0.1:0'];
  const allFlags = ['serve', '--parent', String(process.pid), ...bind, ...flags];
  const env = { WEIR_STORE: 'none', ...variables };
  const { match, ...server } = await start(serverBinary(), allFlags, env, /listening on (\S+)\s/);
  return { url: match[1], ...server };
}

/** Starts Redis on a free port, with the settings that a node requires. */
export async function startRedis() {
  const probe = createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const { port } = probe.address();
  await once(probe.close(), 'close');
  const persistence = ['--save', '', '--appendonly', 'yes', '--appendfsync', 'always'];
  const flags = ['--bind', '127.0.0.1', '--port', String(port), ...persistence];
  const { match, ...redis } = await start('redis-server', flags, {}, /Ready to accept connections/);
  return { url: `redis://127.0.0.1:${port}`, ...redis };
}

/** Starts `weir cluster --validators`. Returns its `nodes`, each with `name`, `url` and `pid`, and its validator list. */
export async function startCluster() {
  const flags = ['cluster', '--validators', '--port', '0'];
  const { match, directory, stop } = await start(serverBinary(), flags, {}, /^[^]*Press Ctrl-C/);

  const lines = [...match[0].matchAll(/(node-\d+) +(\S+) +process (\d+)/g)];
  const nodes = lines.map(([, name, url, pid]) => ({ name, url, pid: Number(pid) }));
  const validators = JSON.parse(readFileSync(join(directory, 'validators.json')));
  return { nodes, validators, directory, stop: () => stop('SIGTERM') };
}
