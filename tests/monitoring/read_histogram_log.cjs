// Prints the count and some percentiles of each tag of an HdrHistogram log, as read by HdrHistogramJS.
const { HistogramLogReader } = require('../../.tools/node_modules/hdr-histogram-js');

const reader = new HistogramLogReader(require('node:fs').readFileSync(process.argv[2], 'utf8'));
const tags = {};
for (let histogram; (histogram = reader.nextIntervalHistogram());) {
  const percentiles = [10, 50, 90, 99, 100].map(percentile => [percentile, histogram.getValueAtPercentile(percentile)]);
  tags[histogram.tag] = { count: histogram.totalCount, percentiles: Object.fromEntries(percentiles) };
}
console.log(JSON.stringify(tags));
