// Opens reports from files, uses their controls, and checks accessibility and overflow at two widths and in both color
// schemes. With SCREENSHOTS=1, writes pictures beside each report.
import { pathToFileURL } from 'node:url';
import { withPage } from './chromium.mjs';
import { LayoutChecker, fourViews } from './layout.mjs';

const HEIGHT = 800;

/** Checks that the player or the time axis is visible without scrolling, and that the labels of the bars are legible. */
async function findTimelineProblems(page) {
  const problems = [];

  const axisBottoms = await page.$$eval('#timeline text:first-of-type', labels =>
    labels.map(label => label.getBoundingClientRect().bottom),
  );
  const scrubber = (await page.isVisible('#player')) && (await page.locator('#scrubber').boundingBox());
  const isOnFirstScreen = [...axisBottoms, scrubber.y].some(bottom => bottom <= HEIGHT);
  if ((await page.isVisible('#timeline')) && !isOnFirstScreen) {
    problems.push('neither the player nor the time axis is on the first screen');
  }

  const badLabels = await page.$$eval('.fault-label, .inside:not(:empty)', labels =>
    labels
      .filter(label => {
        const text = label.getBoundingClientRect();
        const bar = label.previousElementSibling.getBoundingClientRect();
        const crossesEnd = [bar.left, bar.right].some(end => text.left < end && end < text.right);
        return crossesEnd || (label.matches('.fault-label') && label.textContent.includes('_'));
      })
      .map(label => label.textContent),
  );
  for (const label of badLabels) problems.push(`"${label}" overflows its bar or is an identifier`);

  return problems;
}

await withPage(async page => {
  const problems = [];
  const reports = [];
  page.on('pageerror', error => problems.push(String(error)));
  page.on('request', request => {
    if (!/^(file|data):/.test(request.url())) problems.push(`requested ${request.url()}`);
  });
  const texts = selector => page.locator(selector).allTextContents();
  for (const path of process.argv.slice(2)) {
    await page.goto(pathToFileURL(path).href);

    const layout = new LayoutChecker(fourViews(390, HEIGHT), process.env.SCREENSHOTS && path);
    await layout.check(page, 'report', async width => {
      for (const problem of await findTimelineProblems(page)) problems.push(`${path} ${width}: ${problem}`);
    });
    for (const problem of [...layout.violations, ...layout.overflows]) problems.push(`${path} ${problem}`);

    const report = {
      overview: await page.locator('#overview, #summary').allInnerTexts(),
      lanes: await texts('#timeline .name'),
      legend: await texts('#timeline-legend li'),
      relevant: await texts('#messages .relevant'),
      scenario: await page.textContent('#scenario'),
      invariants: await texts('#invariants code'),
      charts: await texts('#timeline .chart-title'),
      latePeriods: await page.locator('#timeline .late').count(),
      curves: await page.locator('.curve').count(),
    };
    if (await page.isVisible('#messages-section')) {
      const before = await page.innerText('#messages');
      const axis = await page.textContent('#timeline');
      await page.click('#timeline');
      await page.click('#zoom-in');
      await page.check('#actors');
      if ((await page.innerText('#messages')) === before) problems.push(`${path}: selecting a time changes no message`);
      if ((await page.textContent('#timeline')) === axis) problems.push(`${path}: zooming changes nothing`);

      await page.locator('#scrubber').press('Home');
      await page.click('#play');
      await page.waitForFunction(() => document.getElementById('scrubber').valueAsNumber > 0);
    }
    reports.push(report);
  }
  return { reports, problems };
});
