// Opens the pages of a server whose URL has a path, and returns their requests and links that lead outside that path.
import { withPage } from './chromium.mjs';

const [url] = process.argv.slice(2);
await withPage(async page => {
  const targets = [];
  page.on('request', request => targets.push(request.url()));
  const collectLinks = async () =>
    targets.push(...(await page.$$eval('header a[href], table a[href]', links => links.map(link => link.href))));

  // The start page creates a session, and subscribes to it.
  await Promise.all([page.waitForResponse(/\/sessions\/.*\/stream/), page.goto(url)]);
  await collectLinks();

  await page.goto(`${url}status`);
  await page.locator('a[href*="#session="]').first().waitFor();
  await collectLinks();

  await page.goto(`${url}api/v1/docs`);
  await collectLinks();

  const { origin } = new URL(url);
  return { outside: targets.filter(target => target.startsWith(origin) && !target.startsWith(url)) };
});
