// This file and the views after it are the body of `showReport(report, settings)`, which replaces the page's report and
// returns its player, if it has one. `settings` may have the `state()` of an earlier player, and a function `onChange`.

const { simulation } = report;
const failure = simulation?.failure;

$('report').innerHTML = EMPTY_REPORT;
