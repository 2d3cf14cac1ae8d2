// Checks a page for accessibility and horizontal overflow, at several widths and in both color schemes.
import { readFileSync } from 'node:fs';
import { require } from './chromium.mjs';

const AXE_SOURCE = readFileSync(require.resolve('axe-core'), 'utf8');
const DESKTOP_WIDTH = 1280;

/** A phone in the dark color scheme, and then a desktop in the light one. */
export const twoViews = (phoneWidth, height) => [
  { width: phoneWidth, height, colorScheme: 'dark' },
  { width: DESKTOP_WIDTH, height, colorScheme: 'light' },
];

/** Both widths in both color schemes. Like `twoViews`, it ends with a desktop in the light one. */
export const fourViews = (phoneWidth, height) => [
  { width: phoneWidth, height, colorScheme: 'light' },
  { width: phoneWidth, height, colorScheme: 'dark' },
  { width: DESKTOP_WIDTH, height, colorScheme: 'dark' },
  { width: DESKTOP_WIDTH, height, colorScheme: 'light' },
];

/** Describes each accessibility rule that axe finds violated on the page as it is. */
export async function findViolations(page) {
  const hasAxe = await page.evaluate(() => 'axe' in window);
  if (!hasAxe) await page.evaluate(AXE_SOURCE);

  const { violations } = await page.evaluate(() => axe.run());
  return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`);
}

/** Collects the problems of pages in each of a list of views. */
export class LayoutChecker {
  violations = [];
  overflows = [];
  #views;
  #screenshots;

  /** With `screenshots`, it saves a picture of each view under that prefix. */
  constructor(views, screenshots) {
    this.#views = views;
    this.#screenshots = screenshots;
  }

  /** Checks `page` in each view, and leaves it in the last. `checkMore` is called with the width of each. */
  async check(page, name, checkMore) {
    for (const { width, height, colorScheme } of this.#views) {
      await page.setViewportSize({ width, height });
      await page.emulateMedia({ colorScheme });
      await page.evaluate(() => new Promise(requestAnimationFrame));
      const label = `${name}-${width}-${colorScheme}`;

      for (const violation of await findViolations(page)) this.violations.push(`${label} ${violation}`);

      const contentWidth = await page.evaluate(() => document.documentElement.scrollWidth);
      if (contentWidth > width) this.overflows.push(`${label} overflows`);

      await checkMore?.(width);
      if (this.#screenshots) await page.screenshot({ path: `${this.#screenshots}-${label}.png`, fullPage: true });
    }
  }
}
