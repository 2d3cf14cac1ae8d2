// Checks that the released site has no broken links or images, and that its demo solves a power grid and links to the manual.
//
// Usage: node tests/browser/site.mjs DIRECTORY
import { existsSync, readFileSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { withPage } from './chromium.mjs';
import { serveDirectory } from './static_host.mjs';

const directory = process.argv[2];
const root = await serveDirectory(directory);

function missingFiles(page) {
  const links = readFileSync(join(directory, page), 'utf8').matchAll(
    /<(?:a|img|link|script) [^>]*?(?:href|src)="([^"#?]+)/g,
  );
  const local = [...links].map(([, target]) => target).filter(target => !/^(\w+:|\/)/.test(target));
  return local
    .filter(target => !existsSync(join(directory, dirname(page), target)))
    .map(target => `${page}: ${target}`);
}

await withPage(async page => {
  const errors = readdirSync(directory, { recursive: true })
    .filter(file => file.endsWith('.html'))
    .flatMap(missingFiles);
  page.on('pageerror', error => errors.push(String(error)));
  page.on('response', response => {
    if (response.status() >= 400) errors.push(`${response.status()} ${response.url()}`);
  });
  await page.goto(root);
  await page.click('main a[href^="demo/"]');
  const status = await page.locator('#status', { hasText: /^Solved/ }).textContent();
  await page.click('#manual a');
  await page.waitForSelector('main a[href^="demo/"]');
  if (errors.length > 0) process.exitCode = 1;
  return { status, errors };
});
console.log();
