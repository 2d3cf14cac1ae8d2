// Edits a system on the start page with the mouse, the keyboard and touch, runs the client code that the page shows,
// and checks accessibility with axe. Prints how the drawn solution compares with the server's.
// With a second argument, it saves screenshots under that prefix.
import { execFileSync } from 'node:child_process';
import { withPage } from './chromium.mjs';
import { LayoutChecker, fourViews } from './layout.mjs';

const [url, screenshots] = process.argv.slice(2);
const maxDifference = (a, b) => Math.max(...a.map((value, i) => Math.abs(value - b[i])));

await withPage(
  async page => {
    const errors = [];
    const external_requests = [];
    page.on('pageerror', error => errors.push(String(error)));
    page.on('console', message => {
      if (message.type() === 'error') errors.push(message.text());
    });
    page.on('request', request => request.url().startsWith(url) || external_requests.push(request.url()));
    await page.setViewportSize({ width: 1280, height: 800 });
    await page.goto(url);
    await page.waitForFunction(() => picture.values && editor.session && /proven/.test($('status').textContent));
    await page.emulateMedia({ reducedMotion: 'no-preference' });

    const fetchFromSession = async path => {
      const id = await page.evaluate(() => session.id);
      return (await fetch(`${url}api/v1/sessions/${id}/${path}`)).json();
    };
    const fetchSolution = async () => (await fetchFromSession('solution?settled=1')).x;
    /** Waits until the page is idle. Returns the server's x and its largest difference from the drawn heights. */
    const compareWithServer = async () => {
      await page.waitForFunction(() => !editor.isMoving && !picture.pendingPaint);
      const x = await fetchSolution();
      return { x, mismatch: maxDifference(await page.evaluate(() => [...picture.heights]), x) };
    };
    /** Undoes all edits and waits for the server's reply, because nodes and edges move until then. */
    const undo = async () => {
      await page.click('#undo');
      await page.waitForFunction(() => !editor.bDeltas.size && !editor.disconnected.size);
    };
    const toPagePoint = async ([left, top]) => {
      const bounds = await page.locator('#picture').boundingBox();
      return { x: bounds.x + left, y: bounds.y + top };
    };
    const nodePoint = async node => toPagePoint(await page.evaluate(node => picture.project(node), node));
    const initial = await compareWithServer();

    // A dragged node follows the pointer.
    const node = 29;
    const start = await nodePoint(node);
    await page.mouse.move(start.x, start.y);
    await page.mouse.down();
    await page.mouse.move(start.x, start.y - 30);
    await page.mouse.move(start.x, start.y - 60, { steps: 5 });
    const afterDrag = await compareWithServer();
    const [pixel, expected_color] = await page.evaluate(node => {
      const [left, top] = picture.project(node);
      const scale = devicePixelRatio;
      const { data } = picture.context.getImageData(left * scale, top * scale, 1, 1);
      return [
        `rgb(${[...data].slice(0, 3)})`,
        `rgb(${picture
          .nodeColor(node)
          .match(/\w\w/g)
          .map(hex => parseInt(hex, 16))})`,
      ];
    }, node);
    const drag = {
      mismatch: afterDrag.mismatch,
      moved: afterDrag.x[node] - initial.x[node],
      pointer_offset: (await nodePoint(node)).y - (start.y - 60),
      pixel,
      expected_color,
    };
    await page.mouse.up();

    // Each snippet repeats the update that the drag made.
    const status = await page.textContent('#status');
    const snippets = {};
    let before = afterDrag.x;
    for (const [language, run] of [
      ['curl', code => execFileSync('sh', ['-c', code])],
      ['python', code => execFileSync('.tools/python/bin/python', ['-c', code])],
      [
        'javascript',
        code => execFileSync('node', ['--input-type=module', '--eval', code], { cwd: 'clients/javascript' }),
      ],
    ]) {
      await page.click(`#tab-${language}`);
      const output = String(run(await page.textContent('#snippet')));
      const x = await fetchSolution();
      // Python's `entries` has a relative accuracy of 1e-3 by default.
      const tolerance = language === 'python' ? 1e-3 * Math.abs(x[node]) : 0;
      const printed_x = output.match(/-?\d+\.\d+(e-?\d+)?/g).some(number => Math.abs(number - x[node]) <= tolerance);
      snippets[language] = { moved: x[node] - before[node], printed_x };
      before = x;
    }
    await undo();
    const afterUndo = await compareWithServer();

    // Clicking a line sets its weight to 0.
    const [edge, midpoint] = await page.evaluate(() => {
      const midpoints = picture.edges.map((_, edge) => {
        const [from, to] = picture.segmentOf(edge);
        return [(from[0] + to[0]) / 2, (from[1] + to[1]) / 2];
      });
      const mouseRadius = 14;
      const edge = midpoints.findIndex((midpoint, edge) => {
        const hit = picture.hitTest(midpoint, mouseRadius);
        return (
          hit.isEdge && hit.edge === edge && picture.edges[edge].every(node => picture.incidentEdges[node].length > 2)
        );
      });
      return [edge, midpoints[edge]];
    });
    const fetchWeight = async () => (await fetchFromSession('system')).edges.weight[edge];
    const weight_before = await fetchWeight();
    const clickPoint = await toPagePoint(midpoint);
    await page.mouse.click(clickPoint.x, clickPoint.y);
    await page.waitForFunction(edge => editor.disconnected.has(edge), edge);
    const afterClick = await compareWithServer();
    const click = {
      mismatch: afterClick.mismatch,
      moved: maxDifference(afterClick.x, afterUndo.x),
      weight_before,
      weight_after: await fetchWeight(),
    };

    // Both kinds of edit work with the keyboard alone.
    const tabUntil = async hasFocus => {
      for (let presses = 0; !(await page.evaluate(hasFocus)); presses++) {
        if (presses === 100) throw new Error(`no element in the tab order satisfies ${hasFocus}`);
        await page.keyboard.press('Tab');
      }
    };
    await page.evaluate(() => document.activeElement.blur());
    await tabUntil(() => document.activeElement.id === 'node');
    await page.keyboard.type('5');
    await tabUntil(() => document.activeElement.id === 'value-slider');
    const selected = await page.evaluate(() => picture.selected);
    for (let presses = 0; presses < 5; presses++) await page.keyboard.press('ArrowUp');
    const afterSlider = await compareWithServer();
    await tabUntil(() => document.activeElement.classList.contains('edge'));
    await page.keyboard.press('Enter');
    await page.waitForFunction(() => editor.disconnected.size === 2);
    const afterDisconnect = await compareWithServer();
    const keyboard = {
      mismatch: Math.max(afterSlider.mismatch, afterDisconnect.mismatch),
      moved: afterSlider.x[selected] - afterClick.x[selected],
      moved_by_disconnect: maxDifference(afterDisconnect.x, afterSlider.x),
    };

    // Dragging works by touch on a phone-sized screen.
    await page.setViewportSize({ width: 390, height: 844 });
    await undo();
    await page.evaluate(() => scrollTo(0, 0));
    const beforeTouch = await compareWithServer();
    const devtools = await page.context().newCDPSession(page);
    const dispatchTouch = (type, ...touchPoints) => devtools.send('Input.dispatchTouchEvent', { type, touchPoints });
    const touchStart = await nodePoint(node);
    await dispatchTouch('touchStart', touchStart);
    for (const distance of [10, 30, 50])
      await dispatchTouch('touchMove', { x: touchStart.x, y: touchStart.y - distance });
    await dispatchTouch('touchEnd');
    const afterTouch = await compareWithServer();
    const touch = {
      mismatch: afterTouch.mismatch,
      moved: afterTouch.x[node] - beforeTouch.x[node],
      scrolled: await page.evaluate(() => scrollY),
    };

    const layout = new LayoutChecker(fourViews(390, 844), screenshots);
    await layout.check(page, 'edited');

    return {
      status,
      initial_mismatch: initial.mismatch,
      drag,
      snippets,
      click,
      keyboard,
      touch,
      violations: layout.violations,
      errors,
      external_requests,
    };
  },
  { hasTouch: true },
);
