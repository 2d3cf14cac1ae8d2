// Follows the dashboard step of docs/networks/pandapower.md, on a server that has that page's grid. With a second
// argument, it saves the page's picture to that file.
import { withPage } from './chromium.mjs';

const [url, screenshot] = process.argv.slice(2);

await withPage(
  async page => {
    await page.goto(`${url}#session=new-england`);
    await page.waitForFunction(() => picture.flows && !picture.pendingPaint);
    await page.getByRole('button', { name: 'Screen all outages' }).click();
    await page.getByRole('button', { name: 'Without line 26' }).click();
    const back = page.getByRole('button', { name: 'Back to the live system' });
    const banner = await back.locator('..').textContent();
    await page.waitForFunction(() => picture.outage && !picture.pendingPaint);
    if (screenshot) await page.screenshot({ path: screenshot });
    await back.click();
    return banner;
  },
  { viewport: { width: 1100, height: 810 } },
);
