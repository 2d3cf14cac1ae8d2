// Checks that searching the built manual for a standard term finds the right section first.
//
// Usage: node tests/browser/manual_search.mjs target/manual
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { withPage } from './chromium.mjs';

const EXPECTED = {
  authentication: 'operations/authentication.html#authentication',
  'API key': 'operations/authentication.html#api-keys',
  'rate limit': 'operations/rate-limits.html#rate-limits-and-quotas',
  TLS: 'operations/tls.html#tls-and-reverse-proxies',
  failover: 'operations/clustering.html#failover',
  'high availability': 'operations/clustering.html#high-availability',
  durability: 'operations/durability.html#durability',
  idempotency: 'server/update-a-system.html#idempotency-keys',
  backpressure: 'server/stream-solutions.html#backpressure',
  timeout: 'operations/limits-and-timeouts.html#timeouts',
  preconditioner: 'solver/methods.html#preconditioners',
  'condition number': 'solver/error-bounds.html#condition-number',
  'error bound': 'solver/error-bounds.html#error-bounds',
  'Byzantine fault tolerance': 'server/certificates.html#byzantine-fault-tolerance',
};

const root = `${pathToFileURL(resolve(process.argv[2]))}/`;

/** Types `term` into the search box, and returns the first hit as `page#section`, or null if there is none. */
async function firstHit(page, term) {
  await page.goto(`${root}index.html`);
  await page.click('#mdbook-search-toggle');
  await page.locator('#mdbook-searchbar').pressSequentially(term);
  // The header repeats the query once its results are displayed.
  await page.locator('#mdbook-searchresults-header', { hasText: `'${term}'` }).waitFor();
  const links = await page.locator('#mdbook-searchresults a').evaluateAll(all => all.map(link => link.href));
  return links[0]?.replace(root, '').replace(/\?[^#]*/, '') ?? null;
}

await withPage(async page => {
  const failures = [];
  for (const [term, expected] of Object.entries(EXPECTED)) {
    const found = await firstHit(page, term);
    if (found !== expected) failures.push({ term, expected, found });
  }
  if (failures.length > 0) process.exitCode = 1;
  return { searches: Object.keys(EXPECTED).length, failures };
});
console.log();
