// Shows the start page a system without a solution, a gap in a feed, and an invalid access file. The last two are then
// repaired. With a fourth argument, it saves screenshots under that prefix.
import { readFileSync, writeFileSync } from 'node:fs';
import { withPage } from './chromium.mjs';

const [url, accessFile, key, screenshots] = process.argv.slice(2);

/** Sends a request to the API, and returns the JSON of its response. */
async function call(method, path, body) {
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
  const response = await fetch(`${url}api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/** Returns a session's export, as if it had missed updates of its feed. */
async function exportWithGap(name) {
  const headers = { authorization: `Bearer ${key}` };
  const text = await (await fetch(`${url}api/v1/sessions/${name}/export`, { headers })).text();
  const lines = `${text.split('\n', 2).join('\n')}\n`
    .replace('"missed_updates":false', '"missed_updates":true')
    .replace(`"name":"${name}"`, '"name":"follower"');
  const sha256 = Buffer.from(await crypto.subtle.digest('SHA-256', Buffer.from(lines))).toString('hex');
  return `${lines}${JSON.stringify({ sha256 })}\n`;
}

await withPage(async page => {
  const errors = [];
  page.on('pageerror', error => errors.push(String(error)));
  await page.addInitScript(key => sessionStorage.setItem('key', key), key);
  const observe = async (name, status) => {
    await page.waitForFunction(status => $('status').textContent.includes(status), status);
    if (screenshots) await page.screenshot({ path: `${screenshots}-${name}.png` });
    return page.evaluate(() => ({
      status: $('status').textContent,
      facts: $('facts').textContent,
      label: $('quantity').textContent,
      shows_x: $('picture').checkVisibility(),
    }));
  };

  const system = { matrix: [[2]], vector: [4] };
  await call('POST', 'sessions?session_id=tank&live=true', { ...system, options: { feeds: ['prices'] } });
  await page.goto(`${url}#session=tank`);
  await observe('solved', 'Solved');
  await call('POST', 'sessions/tank/costs', { delta_matrix: { rows: [0], cols: [0], values: [-2] } });
  const unsolvable = await observe('unsolvable', 'Solve failed');
  const { hint } = (await call('GET', 'sessions/tank')).unsolvable_problem;
  await call('PUT', 'sessions/tank/system', system);
  const solvable = await observe('solvable', 'olved');

  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/x-weir-session' };
  await fetch(`${url}api/v1/import`, { method: 'POST', headers, body: await exportWithGap('tank') });
  await page.goto(`${url}#session=follower`);
  const gap = await observe('gap', 'Gap in feed');
  await call('PUT', 'sessions/follower/system', system);
  const replaced = await observe('replaced', 'olved');

  const validAccess = readFileSync(accessFile, 'utf8');
  writeFileSync(accessFile, `${validAccess}issuers: [\n`);
  await observe('suspended', 'access file');
  await page.reload();
  await observe('reloaded', 'access file');
  writeFileSync(accessFile, validAccess);
  const repaired = await observe('repaired', 'olved');
  return { unsolvable, hint, solvable, gap, replaced, repaired, errors };
});
