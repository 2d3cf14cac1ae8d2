// Checks that every alerting rule has a runbook entry, a test case that fires, and one that does not.
//
// Usage: node --test tests/monitoring/alerts.mjs
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test } from 'node:test';

const RUNBOOK = 'docs/operations/runbook.md';

const root = new URL('../../', import.meta.url);
const { parse } = createRequire(new URL('.tools/', root))('yaml');
const read = path => readFileSync(new URL(path, root), 'utf8');

const rules = parse(read('dashboards/alerts.yml')).groups.flatMap(group => group.rules);
const cases = parse(read('tests/monitoring/alerts_test.yml')).tests.flatMap(group => group.promql_expr_test);
const headings = read(RUNBOOK).match(/(?<=^#+ ).*/gm);

/** Returns the anchor that mdBook and code hosting sites generate from a heading. */
const anchor = heading =>
  heading
    .toLowerCase()
    .replace(/[^\w -]/g, '')
    .replaceAll(' ', '-');

for (const { alert, labels, annotations } of rules) {
  test(`${alert} has a severity, a summary and a description`, () => {
    assert.match(labels.severity, /^(critical|warning)$/);
    assert.ok(annotations.summary && annotations.description);
  });

  test(`${alert} links to its runbook entry`, () => {
    const heading = headings.find(title => title.split(', ').includes(alert));
    assert.ok(heading, `${RUNBOOK} has no heading for ${alert}`);
    assert.equal(annotations.runbook, `${RUNBOOK}#${anchor(heading)}`);
  });

  test(`${alert} has a case that fires and one that does not`, () => {
    const own = cases.filter(testCase => testCase.expr.includes(`alertname="${alert}"`));
    assert.ok(
      own.some(testCase => testCase.exp_samples.length > 0),
      'no case expects the alert',
    );
    assert.ok(
      own.some(testCase => testCase.exp_samples.length === 0),
      'no case expects its absence',
    );
  });
}
