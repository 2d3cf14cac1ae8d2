// Drops an edge table on the start page, and then enters the ground and the current: first a misspelled node, then a
// valid one. If `SCREENSHOT` is set, saves a picture of the page to that path.
import { withPage } from './chromium.mjs';

const [url, table] = process.argv.slice(2);
await withPage(async page => {
  const errors = [];
  page.on('pageerror', error => errors.push(String(error)));
  await page.goto(url);
  await page.waitForFunction(() => editor.session);

  await page.evaluate(table => {
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File([table], 'edges.csv'));
    dispatchEvent(new DragEvent('drop', { dataTransfer }));
  }, table);
  const focused = await page.evaluate(() => document.activeElement.id);

  const solve = async inject => {
    await page.fill('#inject', inject);
    await page.click('#upload-form button');
    await page.waitForFunction(() => $('upload-message').textContent !== '');
    return page.textContent('#upload-message');
  };
  await page.fill('#ground', '0');
  const misspelled = await solve('batery=1');
  const nodes = await solve('battery=0.25, battery=0.75');
  await page.waitForFunction(
    () => session?.x.length === 3 && picture.values && /^(Solved|Re-solved)/.test($('status').textContent),
  );

  if (process.env.SCREENSHOT) await page.screenshot({ path: process.env.SCREENSHOT, fullPage: true });
  return { focused, misspelled, nodes, x: await page.evaluate(() => [...session.x]), errors };
});
