// Validates the Grafana dashboard against Grafana's schema, and checks its layout.
//
// Usage: node --test tests/monitoring/dashboard.mjs
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const GRID_COLUMNS = 24;
/** Edits that make the dashboard invalid: a description, a text, and its replacement. */
const INVALID_EDITS = [
  ['a misspelled dashboard field', '"graphTooltip"', '"graphTooltips"'],
  ['a misspelled variable field', '"includeAll"', '"includeAl"'],
  ['a misspelled panel option', '"graphMode"', '"grafMode"'],
  ['a misspelled custom field', '"fillOpacity"', '"fillOpacty"'],
  ['a misspelled query field', '"instant"', '"instnt"'],
  ['an unknown tooltip mode', '"mode": "multi"', '"mode": "many"'],
  ['an unknown threshold style', '"mode": "dashed"', '"mode": "dotted"'],
  ['an unknown numeric enum value', '"refresh": 2', '"refresh": 9'],
];

const path = relative => fileURLToPath(new URL(relative, import.meta.url));
const source = readFileSync(path('../../dashboards/grafana.json'), 'utf8');
const { panels } = JSON.parse(source);

/** Compiles `json` as a TypeScript literal of type `Dashboard`. Line numbers are those of `json`. */
function typeCheck(json) {
  const directory = mkdtempSync(join(tmpdir(), 'weir-dashboard-'));
  try {
    symlinkSync(path('../../.tools/node_modules'), join(directory, 'node_modules'));
    copyFileSync(path('dashboard.ts'), join(directory, 'dashboard.ts'));
    writeFileSync(join(directory, 'grafana.ts'), `export const it: import('./dashboard').Dashboard = ${json}`);
    const flags = ['--noEmit', '--strict', '--skipLibCheck', '--module', 'preserve', '--lib', 'es2022'];
    const tsc = path('../../.tools/node_modules/.bin/tsc');
    const result = spawnSync(tsc, [...flags, 'grafana.ts'], { cwd: directory, encoding: 'utf8' });
    assert.ifError(result.error);
    return result;
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test("the dashboard conforms to Grafana's schema", () => {
  const { status, stdout, stderr } = typeCheck(source);
  assert.equal(status, 0, stdout + stderr);
});

for (const [description, text, replacement] of INVALID_EDITS) {
  test(`the schema rejects ${description}`, () => {
    assert.match(typeCheck(source.replace(text, replacement)).stdout, /^grafana\.ts\(\d+,\d+\): error/);
  });
}

test('panels have distinct IDs', () => {
  assert.equal(new Set(panels.map(panel => panel.id)).size, panels.length);
});

test('panels fit the grid without overlapping', () => {
  for (const [index, { title, gridPos: a }] of panels.entries()) {
    assert.ok(a.x + a.w <= GRID_COLUMNS, `${title} is too wide`);
    for (const { title: other, gridPos: b } of panels.slice(0, index)) {
      const overlaps = a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;
      assert.ok(!overlaps, `${title} overlaps ${other}`);
    }
  }
});
