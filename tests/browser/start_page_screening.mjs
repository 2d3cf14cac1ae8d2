// Screens the outages of the 118-bus grid on the start page, shows the worst, and returns to the live grid. The oracle
// is dense Gaussian elimination. With a second argument, it saves screenshots under that prefix.
import { readFileSync } from 'node:fs';
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';

const [url, screenshots] = process.argv.slice(2);
const { edges, vector } = JSON.parse(readFileSync('scenarios/systems/ieee118.json'));
const n = vector.length;

/** Returns the flows without the edge `outage`, or `undefined` if that splits the grid. This grid has no offsets. */
function flowsWithout(outage) {
  const weights = edges.weight.with(outage, 0);
  const rows = vector.map(value => Float64Array.of(...Array(n).fill(0), value));
  for (const [k, weight] of weights.entries()) {
    for (const [i, j] of [
      [edges.from[k], edges.to[k]],
      [edges.to[k], edges.from[k]],
    ]) {
      if (i !== null) rows[i][i] += weight;
      if (i !== null && j !== null) rows[i][j] -= weight;
    }
  }

  for (const [i, pivot] of rows.entries()) {
    if (pivot[i] < 1e-6) return undefined;
    for (const row of rows) {
      const factor = row === pivot ? 0 : row[i] / pivot[i];
      if (factor) for (let j = i; j <= n; j++) row[j] -= factor * pivot[j];
    }
  }

  const x = node => (node === null ? 0 : rows[node][n] / rows[node][node]);
  return weights.map((weight, k) => weight * (x(edges.from[k]) - x(edges.to[k])));
}

const cases = edges.name.map((name, k) => ({ name, flows: flowsWithout(k) }));
const connected = cases.filter(outage => outage.flows);
const peak = ({ flows }) => Math.max(...flows.map((flow, k) => Math.abs(flow) / edges.limit[k]));

await withPage(
  async page => {
    const errors = [];
    page.on('pageerror', error => errors.push(String(error)));
    await page.goto(url);
    await page.waitForFunction(() => picture.flows && editor.session && !picture.pendingPaint);
    /** Counts the pixels that have the color of an overloaded line. */
    const overloadedPixels = async () => {
      await page.waitForFunction(() => !picture.pendingPaint);
      return page.evaluate(() => {
        const color = picture.loadingColors
          .at(-1)
          .match(/\w\w/g)
          .map(hex => parseInt(hex, 16));
        const { data } = picture.context.getImageData(0, 0, picture.canvas.width, picture.canvas.height);
        let count = 0;
        for (let at = 0; at < data.length; at += 4)
          count += color.every((value, channel) => data[at + channel] === value);
        return count;
      });
    };
    const overloaded_pixels = [await overloadedPixels()];
    await page.click('#screen');
    await page.click('#outages button');
    await page.waitForSelector('#back');
    overloaded_pixels.push(await overloadedPixels());
    const shown = await page.evaluate(() => picture.outage);
    const expected = cases.find(({ name }) => name === shown.name);

    const layout = new LayoutChecker(twoViews(390, 844), screenshots);
    await layout.check(page, 'outage');

    await page.click('#back');
    overloaded_pixels.push(await overloadedPixels());
    const summary = await page.textContent('#screening-summary');
    const status = await (await fetch(`${url}api/v1/sessions/${await page.evaluate(() => session.id)}`)).json();

    await page.click('.edge');
    await page.waitForSelector('#screening-stale');
    return {
      summary,
      bridges: cases.length - connected.length,
      missed_loading: Math.max(...connected.map(peak)) - peak(expected),
      flow_error: Math.max(...expected.flows.map((flow, k) => Math.abs(flow - shown.flows[k]))),
      version: status.system_version,
      overloaded_pixels,
      violations: layout.violations,
      errors,
    };
  },
  { viewport: { width: 1280, height: 844 } },
);
