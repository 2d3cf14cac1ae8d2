// Runs the manual's browser example behind a proxy, with the browser's EventSource and with its polyfill. Prints a line
// when the test may stop the server, and another when it may start it again and set x to 1.
import { readFileSync } from 'node:fs';
import { require, withPage } from './chromium.mjs';

const url = process.argv[2];
const manual = readFileSync(new URL('../../docs/server/stream-solutions.md', import.meta.url), 'utf8');
const [, example] = manual.match(/## Subscribe from a browser\n[^]*?```js\n([^]*?)```/);

/** Opens a page in which the example follows `session` with the class `name`. */
async function openExample(browser, name, session) {
  const page = await browser.newPage();
  await page.goto(`${url}health`);
  await page.addScriptTag({ path: require.resolve('event-source-polyfill') });
  await page.evaluate(name => {
    window.seen = { sources: [] };
    window.show = x => (seen.x = [...x]);
    window.showEnd = detail => (seen.end = detail);
    window.EventSource = new Proxy(window[name], {
      construct(Source, parameters) {
        seen.sources.push(new Source(...parameters));
        return seen.sources.at(-1);
      },
    });
  }, name);
  await page.addScriptTag({ content: example.replaceAll('/grid/', `/${session}/`) });
  return page;
}

await withPage(async firstPage => {
  const browser = firstPage.context().browser();
  const pages = new Map();
  for (const name of ['EventSource', 'EventSourcePolyfill']) pages.set(name, await openExample(browser, name, 'grid'));
  const waitForAll = condition => Promise.all(pages.values().map(page => page.waitForFunction(condition)));

  await waitForAll(() => seen.x);
  console.log('subscribed');
  // The proxy responds with 502, after which neither class reconnects by itself.
  await waitForAll(() => seen.sources[0].readyState === EventSource.CLOSED);
  console.log('closed');
  await waitForAll(() => seen.x[0] !== 0 || seen.end);

  const observed = {};
  for (const [name, page] of pages) {
    const unknown = await openExample(browser, name, 'unknown');
    await unknown.waitForFunction(() => seen.end);
    observed[name] = {
      x: await page.evaluate(() => seen.end ?? seen.x),
      has_event_id: await page.evaluate(() => /lastEventId=./.test(seen.sources.at(-1).url)),
      unknown_session_ends: await unknown.evaluate(() => seen.end.includes('404')),
    };
  }
  return observed;
});
