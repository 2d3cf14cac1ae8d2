// The clients' updates over time: their rates, their backlog and their latency, on the axis of the timeline.

const { traffic } = report;
const CHART_HEIGHT = 72;
const CHART_TITLE_HEIGHT = 26;
/** Up to this width, a title has no room for a note. */
const NARROW_WIDTH = 520;

/** The maximum of cost propagation, in microseconds. */
const MAX_LATENCY = report.latencies.judged.find(summary => summary.operation === 'cost_propagation').maximum;

const formatCount = count => (+count.toPrecision(3)).toLocaleString('en');

/** Each chart's series, by their field in an interval. */
const TRAFFIC_CHARTS = [
  { title: 'Updates per second', series: ['offered', 'accepted', 'rejected'], scale: rateScale },
  { title: 'Cost propagation', series: ['p99', 'median'], scale: latencyScale },
  { title: 'Backlog', series: ['backlog'], scale: linearScale },
];

/** Returns the ticks of an axis from zero, and a function from a value to its fraction of the height. */
function linearScale(values) {
  const top = 1.2 * Math.max(1, ...values);
  const marks = ticks(0, top / 1.2, 3).filter(value => value > 0 && Number.isInteger(value));
  return { marks: marks.map(value => [value, formatCount(value)]), fraction: value => value / top };
}

/** The same for rates. It cuts off the peak in which a backlog is accepted, which would flatten everything else. */
function rateScale(values, intervals) {
  const peak = Math.max(...values);
  const ceiling = 2 * Math.max(...intervals.map(interval => interval.offered));
  if (peak <= ceiling || !ceiling) return linearScale(values);

  const { marks, fraction } = linearScale([ceiling]);
  return { marks, fraction: value => Math.min(1, fraction(value)), note: `, up to ${formatCount(peak)}` };
}

/** The same for a logarithmic axis that includes the maximum latency. */
function latencyScale(values) {
  const exponents = [...values.filter(value => value > 0), MAX_LATENCY].map(Math.log10);
  const low = Math.floor(Math.min(...exponents) - 0.3);
  const high = Math.max(...exponents) + 0.5;
  const marks = ticks(low + 0.5, high - 0.3, 3).filter(Number.isInteger);
  return {
    marks: marks.map(exponent => [10 ** exponent, formatTime(10 ** exponent)]),
    fraction: value => (Math.max(low, Math.log10(value)) - low) / (high - low),
    limit: MAX_LATENCY,
  };
}

/** Returns the intervals that overlap the period from `from` to `to`, each with its own bounds. */
function visibleIntervals({ from, to }) {
  const length = (report.to - report.from) / traffic.intervals.length;
  return traffic.intervals
    .map((interval, index) => ({ ...interval, from: report.from + index * length }))
    .map(interval => ({ ...interval, to: interval.from + length }))
    .filter(interval => interval.to > from && interval.from < to);
}

/** Returns a path of steps, which has gaps where an interval has no value. */
function stepPath(intervals, field, toX, toY) {
  const steps = intervals.map((interval, index) => {
    if (interval[field] === null) return '';

    const y = toY(interval[field]).toFixed(1);
    const continues = index > 0 && intervals[index - 1][field] !== null;
    return `${continues ? `V${y}` : `M${toX(interval.from).toFixed(1)} ${y}`}H${toX(interval.to).toFixed(1)}`;
  });
  return steps.join('');
}

/** Draws the names of a chart's series in their colors, from the right edge. */
function seriesLabels(series, width, y) {
  const names = series.map(name => `<tspan class="${name}">${name}</tspan>`);
  return series.length > 1
    ? `<text class="series" x="${width}" y="${y}" text-anchor="end">${names.join('&emsp;')}</text>`
    : '';
}

function trafficChart({ title, series, scale }, intervals, toX, width, top) {
  const values = series.flatMap(field => intervals.map(interval => interval[field] ?? 0));
  const { marks, fraction, limit, note = '' } = scale(values, intervals);
  const bottom = top + CHART_TITLE_HEIGHT + CHART_HEIGHT;
  const toY = value => bottom - CHART_HEIGHT * fraction(value);

  const drawSeries = field => {
    const steps = stepPath(intervals, field, toX, toY);
    if (field === 'offered' || field === 'backlog') {
      return `<path class="area ${field}" d="${steps}V${bottom}H${toX(intervals[0].from)}Z"/>`;
    }
    const isAlwaysZero = intervals.every(interval => !interval[field]);
    return isAlwaysZero && field === 'rejected' ? '' : `<path class="steps ${field}" d="${steps}"/>`;
  };

  return [
    svgLine('gridline', 0, top + 0.5, width, top + 0.5),
    svgText(
      0,
      top + 17,
      width > NARROW_WIDTH ? title + note : title.replace(' per second', '/s'),
      'class="chart-title"',
    ),
    seriesLabels(series, width, top + 17),
    ...marks.map(([value]) => svgLine('gridline', 0, toY(value), width, toY(value))),
    ...series.map(drawSeries),
    limit ? svgLine('objective', 0, toY(limit), width, toY(limit)) : '',
    limit ? svgText(width, toY(limit) - 3, `maximum, ${formatTime(limit)}`, 'class="on-chart" text-anchor="end"') : '',
    ...marks.map(([value, label]) => svgText(0, toY(value) - 3, label, 'class="on-chart"')),
  ];
}

/** Draws all charts for the period `view`, from the height `top`. Returns their parts and their total height. */
function trafficCharts(view, toX, width, top) {
  const intervals = traffic ? visibleIntervals(view) : [];
  if (!intervals.length) return { parts: [], height: 0 };

  const step = CHART_TITLE_HEIGHT + CHART_HEIGHT;
  const parts = TRAFFIC_CHARTS.flatMap((chart, index) =>
    trafficChart(chart, intervals, toX, width, top + index * step),
  );
  return { parts, height: TRAFFIC_CHARTS.length * step + 1 };
}

/** Returns the parts of a span of ownership in which its session's updates were late. */
function latePeriods(span) {
  return (traffic?.degradations ?? [])
    .filter(period => period.session === span.session)
    .map(period => ({ from: Math.max(period.from, span.from), to: Math.min(period.to, span.to) }))
    .filter(period => period.from < period.to);
}
