// Reads the guide and the page about the HTTP interface, solves its example there, asks over a WebSocket, and has axe
// look at the page.
import { readFileSync } from 'node:fs';
import { require, withPage } from './chromium.mjs';

const url = process.argv[2];
await withPage(async page => {
  const errors = [];
  const foreign_requests = [];
  page.on('pageerror', error => errors.push(String(error)));
  page.on('console', message => message.type() === 'error' && errors.push(message.text()));
  page.on('request', request => request.url().startsWith(url) || foreign_requests.push(request.url()));
  await page.goto(`${url}api/v1/docs`);
  await page.waitForSelector('section');
  const read = await page.evaluate(() => ({
    chapters: [...document.querySelectorAll('#guide h1')].map(heading => heading.textContent),
    options: document.querySelectorAll('#guide [data-schema=Options] .member').length,
    frames: document.querySelectorAll('#guide [data-schema=Frame] .choice').length,
    problems: document.querySelectorAll('#guide [data-problems] .member').length,
    commands: document.querySelector('#guide pre').textContent,
    dangling: [...document.querySelectorAll('a[href*="#"]')].map(link => link.getAttribute('href')).filter(href => !document.getElementById(href.split('#')[1])),
  }));
  const attempt = async (operation, expected) => {
    await page.click(`#${operation} summary:text("Try it out")`);
    await page.click(`#${operation} button.send`);
    const output = page.locator(`#${operation} pre`);
    await output.filter({ hasText: expected }).waitFor();
    return output.textContent();
  };
  const solved = await attempt('solve', '"type":"end"');
  const answered = await attempt('openSocket', '"type":"pong"');
  const opened = JSON.stringify({ matrix: [[4, 1], [1, 3]], vector: [1, 2], options: { live: true } });
  await page.click('#createSession summary:text("Try it out")');
  await page.fill('#createSession textarea', opened);
  await page.click('#createSession button.send');
  await page.locator('#createSession pre').filter({ hasText: 'session_id' }).waitFor();
  await page.click('#updateCosts summary:text("Try it out")');
  await page.fill('#updateCosts textarea', '{"rhs_updates": [{"index": 0, "new_value": 5}]}');
  await page.click('#updateCosts button.send');
  const changed = await page.locator('#updateCosts pre').filter({ hasText: /./ }).textContent();
  await page.click('#solve summary:text("Answers")');
  const violations = [];
  await page.evaluate(readFileSync(require.resolve('axe-core'), 'utf8'));
  for (const [width, colorScheme] of [[390, 'dark'], [1280, 'light']]) {
    await page.setViewportSize({ width, height: 844 });
    await page.emulateMedia({ colorScheme });
    const found = await page.evaluate(() => axe.run());
    violations.push(...found.violations.map(({ id, nodes }) => `${width} ${colorScheme} ${id}: ${nodes[0].html}`));
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    if (overflow > 0) violations.push(`${width}: the page is wider than the window by ${overflow}`);
    if (process.argv[3]) await page.screenshot({ path: `${process.argv[3]}-${width}-${colorScheme}.png` });
  }
  const operations = await page.locator('section').count();
  return { ...read, solved, answered, changed, operations, violations, errors, foreign_requests };
});
