// Pulls a node of the start page, clicks a line, does the same by keyboard and with a finger, runs the lines that the
// page gives for it, and has axe look at the page. Prints what a person would see beside what the server says.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { require, withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  const errors = [];
  const foreign_requests = [];
  page.on('pageerror', error => errors.push(String(error)));
  page.on('console', message => message.type() === 'error' && errors.push(message.text()));
  page.on('request', request => request.url().startsWith(url) || foreign_requests.push(request.url()));
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.goto(url);
  await page.waitForFunction(() => picture.target && hand.session && /proven/.test($('verdict').textContent));

  const solution = async () => {
    const id = await page.evaluate(() => session.id);
    return (await (await fetch(`${url}api/v1/sessions/${id}/solution?settled=1`)).json()).x;
  };
  /** What is drawn when nothing moves any more, beside what the server says. */
  const compared = async () => {
    await page.waitForFunction(() => !hand.isPulling && !picture.waiting && !session.isReading);
    const x = await solution();
    const heights = await page.evaluate(() => [...picture.heights]);
    return { x, off: Math.max(...heights.map((height, node) => Math.abs(height - x[node]))) };
  };
  /** Nodes and lines move until the server has answered. */
  const undo = async () => {
    await page.click('#undo');
    await page.waitForFunction(() => !hand.added.size && !hand.opened.size);
  };
  const opened = await compared();

  // A node is pulled up, and is where the pointer is.
  const node = 29;
  const onPage = ([left, top], corner) => ({ x: corner.x + left, y: corner.y + top });
  const corner = await page.locator('#picture').boundingBox();
  const start = onPage(await page.evaluate(node => picture.place(node), node), corner);
  await page.mouse.move(start.x, start.y);
  await page.mouse.down();
  await page.mouse.move(start.x, start.y - 30);
  await page.mouse.move(start.x, start.y - 60, { steps: 5 });
  const held = await compared();
  const [place, pixel, colour] = await page.evaluate(node => {
    const [left, top] = picture.place(node), scale = devicePixelRatio;
    const { data } = picture.pen.getImageData(left * scale, top * scale, 1, 1);
    return [[left, top], `rgb(${[...data].slice(0, 3)})`, picture.colours[picture.shade(picture.heights[node])]];
  }, node);
  await page.mouse.up();
  const pulled = {
    off: held.off,
    moved: held.x[node] - opened.x[node],
    from_pointer: onPage(place, corner).y - (start.y - 60),
    pixel,
    colour,
  };

  // The lines that did it do it again.
  const verdict = await page.textContent('#verdict');
  const programs = {};
  let before = held.x;
  for (const [language, run] of [
    ['curl', text => execFileSync('sh', ['-c', text])],
    ['python', text => execFileSync('.tools/python/bin/python', ['-c', text], { env: { ...process.env, PYTHONPATH: 'clients/python/python' } })],
    ['javascript', text => execFileSync('node', ['--input-type=module', '--eval', text])],
  ]) {
    await page.click(`#tab-${language}`);
    const printed = String(run(await page.textContent('#program')));
    const x = await solution();
    programs[language] = { moved: x[node] - before[node], printed_x: printed.includes(String(x[node])) };
    before = x;
  }
  await undo();
  const undone = await compared();

  // A line is clicked; where it was there is none in the matrix.
  const [edge, middle] = await page.evaluate(() => {
    const middles = picture.edges.map(edge => {
      const [one, other] = edge.map(node => picture.place(node));
      return [(one[0] + other[0]) / 2, (one[1] + other[1]) / 2];
    });
    const edge = middles.findIndex((middle, edge) => {
      const found = picture.at(middle, 14);
      return found.isEdge && found.edge === edge && picture.edges[edge].every(node => picture.lines[node].length > 2);
    });
    return [edge, middles[edge]];
  });
  const ends = await page.evaluate(edge => picture.edges[edge], edge);
  const coupling = async () => {
    const drawn = await (await fetch(`${url}api/v1/sessions/${await page.evaluate(() => session.id)}/picture`)).json();
    const at = drawn.edges.findIndex(edge => edge.join() === ends.join());
    return drawn.couplings[at] ?? [0, 0];
  };
  const closed = await coupling();
  const spot = onPage(middle, corner);
  await page.mouse.click(spot.x, spot.y);
  await page.waitForFunction(edge => hand.opened.has(edge), edge);
  const cut = await compared();
  const clicked = { off: cut.off, moved: Math.max(...cut.x.map((x, at) => Math.abs(x - undone.x[at]))), closed, open: await coupling() };

  // The same without a mouse.
  const press = async (key, isThere) => {
    for (let presses = 0; !await page.evaluate(isThere); presses++) {
      if (presses === 100) throw new Error(`${key} does not lead to ${isThere}`);
      await page.keyboard.press(key);
    }
  };
  await page.evaluate(() => document.activeElement.blur());
  await press('Tab', () => document.activeElement.id === 'node');
  await page.keyboard.type('5');
  await press('Tab', () => document.activeElement.id === 'height');
  const chosen = await page.evaluate(() => picture.selected);
  for (let presses = 0; presses < 5; presses++) await page.keyboard.press('ArrowUp');
  const raised = await compared();
  await press('Tab', () => document.activeElement.classList.contains('line'));
  await page.keyboard.press('Enter');
  await page.waitForFunction(() => hand.opened.size === 2);
  const parted = await compared();
  const keyboard = {
    off: Math.max(raised.off, parted.off),
    moved: raised.x[chosen] - cut.x[chosen],
    parted: Math.max(...parted.x.map((x, at) => Math.abs(x - raised.x[at]))),
  };

  // And with a finger, on a phone.
  await page.setViewportSize({ width: 390, height: 844 });
  await undo();
  await page.evaluate(() => scrollTo(0, 0));
  const flat = await compared();
  const finger = await page.context().newCDPSession(page);
  const touch = (type, ...touchPoints) => finger.send('Input.dispatchTouchEvent', { type, touchPoints });
  const under = onPage(await page.evaluate(node => picture.place(node), node), await page.locator('#picture').boundingBox());
  await touch('touchStart', under);
  for (const way of [10, 30, 50]) await touch('touchMove', { x: under.x, y: under.y - way });
  await touch('touchEnd');
  const lifted = await compared();
  const touched = { off: lifted.off, moved: lifted.x[node] - flat.x[node], scrolled: await page.evaluate(() => scrollY) };

  const violations = [];
  await page.evaluate(readFileSync(require.resolve('axe-core'), 'utf8'));
  for (const width of [390, 1280]) {
    for (const colorScheme of ['light', 'dark']) {
      await page.setViewportSize({ width, height: 844 });
      await page.emulateMedia({ colorScheme });
      const found = await page.evaluate(() => axe.run());
      violations.push(...found.violations.map(({ id, nodes }) => `${width} ${colorScheme} ${id}: ${nodes[0].html}`));
      if (process.argv[3]) await page.screenshot({ path: `${process.argv[3]}-${width}-${colorScheme}.png` });
    }
  }
  return { verdict, opened: opened.off, pulled, programs, clicked, keyboard, touched, violations, errors, foreign_requests };
}, { hasTouch: true });
