// Serves the static build of the start page from a subdirectory. Screens the 118-bus grid. On the 9,241-bus grid, drags
// a load, disconnects a bus and undoes both. With a second argument, it saves screenshots under that prefix.
import { withPage } from './chromium.mjs';
import { LayoutChecker, twoViews } from './layout.mjs';
import { serveDirectory } from './static_host.mjs';

const [site, screenshots] = process.argv.slice(2);
const root = await serveDirectory(site);

await withPage(
  async page => {
    const errors = [];
    const requests_while_editing = [];
    const unknowns = [];
    page.on('pageerror', error => errors.push(String(error)));
    page.on('console', message => {
      if (message.type() === 'error') errors.push(message.text());
    });
    const waitForStatus = pattern => page.waitForFunction(pattern => pattern.test($('status').textContent), pattern);
    const waitForPicture = () =>
      page.waitForFunction(() => picture.values && !editor.isMoving && !picture.pendingPaint);
    /** Checks the drawn heights against the current network, and compares them and the injections with those of the first call. */
    const measure = async () => {
      await waitForPicture();
      return page.evaluate(async () => {
        const { edges, b } = await session.system.readNetwork();
        const x = picture.heights;
        window.initial ??= { x: x.slice(), b };
        const residual = b.slice();
        for (const { from, to, weight, offset } of edges.filter(edge => edge.weight)) {
          const flow = weight * ((x[from] ?? 0) - (x[to] ?? 0)) + offset;
          if (from !== null) residual[from] -= flow;
          if (to !== null) residual[to] += flow;
        }
        return {
          relative_residual: Math.hypot(...residual) / Math.hypot(...b),
          moved: Math.max(...x.map((value, i) => Math.abs(value - initial.x[i]))),
          changed_loads: b.filter((value, i) => value !== initial.b[i]).length,
        };
      });
    };

    await page.goto(root);
    for (const example of ['ieee118', 'plate', 'europe']) {
      if (unknowns.length) await page.click(`[href="#${example}"]`);
      await page.waitForFunction(example => session?.id === example && picture.values && editor.session, example);
      await waitForStatus(/^Solved/);
      unknowns.push(await page.evaluate(() => picture.values.length));
      if (example === 'ieee118') {
        await page.click('#screen');
        await page.click('#outages button');
        await page.click('#back');
      }
    }
    const links = await page.locator('nav a:visible').allTextContents();
    const visible = await page.evaluate(() =>
      ['sign-in', 'sign-out', 'sessions', 'upload', 'share', 'tab-curl', 'wasm-notice'].filter(id =>
        $(id).checkVisibility(),
      ),
    );
    await measure();
    page.on('request', request => requests_while_editing.push(request.url()));

    const bounds = await page.locator('#picture').boundingBox();
    const [left, top] = await page.evaluate(() => picture.project(picture.selected));
    const readPixels = () => page.evaluate(() => picture.canvas.toDataURL());
    await page.mouse.move(bounds.x + left, bounds.y + top);
    await page.mouse.down();
    await waitForPicture();
    const pixels = await readPixels();
    const startTop = await page.evaluate(() => picture.project(picture.selected)[1]);
    await page.mouse.move(bounds.x + left, bounds.y + top - 60, { steps: 5 });
    const drag = await measure();
    drag.pointer_offset = (await page.evaluate(() => picture.project(picture.selected)[1])) - (startTop - 60);
    drag.is_repainted = (await readPixels()) !== pixels;
    await page.mouse.up();

    const layout = new LayoutChecker(twoViews(390, 844), screenshots);
    await layout.check(page, 'dragged');
    const { violations } = layout;

    // Without its only line, a bus with a load makes the system singular.
    const leaf = await page.evaluate(() =>
      picture.incidentEdges.findIndex(
        (edges, node) => edges.length === 1 && initial.b[node] && !picture.network.edges[edges[0]].offset,
      ),
    );
    await page.fill('#node', String(leaf));
    await page.click('.edge');
    await waitForStatus(/^Solve failed\. Singular/);
    if (screenshots) await page.screenshot({ path: `${screenshots}-singular.png` });
    await page.click('.edge.disconnected');
    await waitForStatus(/^(Solved|Re-solved)/);
    const reconnected = await measure();
    await page.click('.edge:not(.disconnected)');
    await waitForStatus(/^Solve failed/);
    await page.click('#undo');
    await page.waitForFunction(() => !editor.bDeltas.size && !editor.disconnected.size);
    const undone = await measure();
    return { unknowns, links, visible, drag, reconnected, undone, requests_while_editing, violations, errors };
  },
  { viewport: { width: 1280, height: 844 } },
);
