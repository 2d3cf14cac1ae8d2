// Opens the API reference, searches it, and sends the example of one operation from it.
// With a second argument, it saves screenshots under that prefix.
import { withPage } from './chromium.mjs';

const [url, screenshots] = process.argv.slice(2);
await withPage(
  async page => {
    const errors = [];
    const external_requests = [];
    page.on('pageerror', error => errors.push(String(error)));
    page.on('console', message => {
      if (message.type() === 'error') errors.push(message.text());
    });
    page.on('request', request => request.url().startsWith(url) || external_requests.push(request.url()));
    const capture = async name => {
      if (screenshots) await page.screenshot({ path: `${screenshots}-${name}.png` });
    };
    await page.goto(`${url}api/v1/docs`);
    await page.getByRole('heading', { name: 'Typical use' }).waitFor();
    await page
      .getByRole('navigation', { name: 'Main' })
      .getByRole('link', { name: 'Start page' })
      .click({ trial: true });
    await capture('start');

    await page.getByText('Search', { exact: true }).first().click();
    await page.getByRole('combobox', { name: /search/i }).fill('/api/v1/solve-stream');
    const result = page.getByRole('option').filter({ hasText: 'POST' }).first();
    await result.waitFor();
    await capture('search');
    await result.click();

    await page.getByRole('button', { name: /Test Request.*post.*solve-stream/i }).click();
    const client = page.getByRole('dialog', { name: 'API Client' });
    await capture('client');
    await client.getByRole('button', { name: /^Send/ }).first().click();
    await client.getByText('200 OK').first().waitFor();
    // Chromium does not always keep the body of a streamed response, so this reads what the page displays.
    await client.getByText('"type": "end"').waitFor();
    await capture('response');
    return { errors, external_requests, solved: await client.innerText() };
  },
  { viewport: { width: 1400, height: 900 } },
);
