// Checks that Mermaid draws every diagram of the built manual.
//
// Usage: node tests/browser/manual_diagrams.mjs target/manual [SCREENSHOT.png]
import { pathToFileURL } from 'node:url';
import { withPage } from './chromium.mjs';

await withPage(async page => {
  await page.goto(pathToFileURL(`${process.argv[2]}/reference/protocols.html`).href);
  await page.waitForFunction(() => !document.querySelector('code.language-mermaid'));
  const [diagrams, sections] = await Promise.all(
    ['.diagram svg', 'main h2'].map(selector => page.locator(selector).count()),
  );
  if (diagrams === 0 || diagrams !== sections) process.exitCode = 1;
  if (process.argv[3]) await page.screenshot({ path: process.argv[3], fullPage: true });
  return { diagrams, sections };
});
console.log();
