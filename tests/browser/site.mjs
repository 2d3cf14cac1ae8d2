// Checks that the released site links from the manual to the demo, and that the demo solves a power grid.
//
// Usage: node tests/browser/site.mjs DIRECTORY
import { withPage } from './chromium.mjs';
import { serveDirectory } from './static_host.mjs';

const root = await serveDirectory(process.argv[2]);

await withPage(async page => {
  const errors = [];
  page.on('pageerror', error => errors.push(String(error)));
  page.on('response', response => response.status() >= 400 && errors.push(`${response.status()} ${response.url()}`));
  await page.goto(root);
  await page.click('main a[href^="demo/"]');
  const status = await page.locator('#status', { hasText: /^Solved/ }).textContent();
  if (errors.length > 0) process.exitCode = 1;
  return { status, errors };
});
console.log();
