// Launches the system's Chromium with playwright-core, which `.ci/run setup` installs in `.tools`.
import { createRequire } from 'node:module';

/** Loads a package from `.tools`. */
export const require = createRequire(new URL('../../.tools/package.json', import.meta.url));
const { chromium } = require('playwright-core');

export const launchChromium = () =>
  chromium.launch({
    executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
    args: ['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage'],
  });

/** Makes the start page's state global in the pages of `context`, before their `load` event, for `evaluate`. */
export const exposeStartPage = context =>
  context.addInitScript(() => {
    const source = `
      import * as dom from './pages/common/dom.js';
      import * as access from './pages/common/access.js';
      import * as main from './pages/start/main.js';
      for (const module of [dom, access, main])
        for (const name of Object.keys(module)) Object.defineProperty(window, name, { get: () => module[name] });`;
    document.addEventListener('DOMContentLoaded', () => {
      if (!document.body.dataset.backend) return;
      document.head.append(Object.assign(document.createElement('script'), { type: 'module', textContent: source }));
    });
  });

/** Runs `run` on a new page and prints its result as JSON. `options` are Playwright's page options. */
export async function withPage(run, options) {
  const browser = await launchChromium();
  try {
    // The tests use self-signed TLS certificates. Reduced motion disables the start page's demo, which sends updates.
    const page = await browser.newPage({ ignoreHTTPSErrors: true, reducedMotion: 'reduce', ...options });
    await exposeStartPage(page.context());
    process.stdout.write(JSON.stringify(await run(page)));
  } finally {
    await browser.close();
  }
}
