// The latency and residual charts.

const MAX_NINES = 4;
const VERDICT_STYLES = { met: 'ok', missed: 'error', not_enough_samples: 'muted' };

/** Draws a percentile curve. The horizontal axis counts nines, which spreads out the tail. */
function percentileChart({ title, target, maximum, sla_percent: sla, measured }, width) {
  const height = 170;
  const left = 56;
  const right = width - 4;
  const top = 8;
  const bottom = height - 22;

  const times = [...measured.curve.map(([, time]) => time).filter(time => time > 0), target, maximum].map(Math.log10);
  const low = Math.ceil(Math.min(...times) - 1);
  const high = Math.floor(Math.max(...times) + 1);
  const toX = percentile => left + ((right - left) * -Math.log10(1 - percentile / 100)) / MAX_NINES;
  const toY = time => bottom - ((bottom - top) * (Math.max(low, Math.log10(time)) - low)) / (high - low);

  const parts = [
    ...ticks(low, high, 5)
      .filter(Number.isInteger)
      .flatMap(exponent => [
        svgLine('gridline', left, toY(10 ** exponent), right, toY(10 ** exponent)),
        svgText(
          left - 6,
          toY(10 ** exponent) + 4,
          (exponent === low && measured.curve[0][1] === 0 ? '≤' : '') + formatTime(10 ** exponent),
          'text-anchor="end"',
        ),
      ]),
    ...[50, 90, 99, 99.9].map(at => svgText(toX(at), height - 5, `${at} %`, 'text-anchor="middle"')),
    svgLine('objective', left, toY(target), right, toY(target)),
    svgText(left + 2, toY(target) + 12, 'target'),
    svgLine('objective', left, toY(maximum), right, toY(maximum)),
    svgText(left + 2, toY(maximum) - 4, 'maximum'),
    `<circle cx="${toX(sla)}" cy="${toY(maximum)}" r="3" fill="var(--muted)"/>`,
    svgText(toX(sla) + 5, toY(maximum) - 4, 'SLA'),
    `<path class="curve" d="M${measured.curve.map(([at, time]) => `${toX(at).toFixed(1)} ${toY(time).toFixed(1)}`).join('L')}"/>`,
  ];

  return svgImage(
    `${title} by percentile: median ${formatTime(measured.median)}, p99 ${formatTime(measured.p99)}`,
    width,
    height,
    parts,
  );
}

function latencyCard({ title, target, maximum, sla_percent: sla, measured }) {
  const heading = element('h3', {}, title);
  if (!measured)
    return element(
      'div',
      {},
      heading,
      element('p', { class: 'muted' }, 'No samples, so its objectives were not tested.'),
    );

  const objective = (text, verdict) =>
    element('li', {}, text, element('b', { class: VERDICT_STYLES[verdict] }, verdict.replaceAll('_', ' ')));
  // Round down, so that a missed objective never appears to be reached.
  const within = Math.floor(100 * measured.percent_within_maximum) / 100;
  return element(
    'div',
    {},
    heading,
    element('p', { class: 'muted' }, `${plural(measured.count, 'sample')}, p99 ${formatTime(measured.p99)}`),
    element('div', { class: 'chart' }),
    element(
      'ul',
      {},
      objective(`Target ${formatTime(target)}: median ${formatTime(measured.median)}`, measured.target),
      objective(`Maximum ${formatTime(maximum)}: slowest ${formatTime(measured.slowest)}`, measured.maximum),
      objective(`SLA ${sla} %: ${within} % within the maximum`, measured.sla),
    ),
  );
}

function renderLatencies() {
  const sorted = report.latencies.judged.toSorted((a, b) => !a.measured - !b.measured);
  const cards = sorted.map(latencyCard);
  $('latencies').replaceChildren(...cards);
  for (const [i, card] of cards.entries()) {
    if (sorted[i].measured) card.querySelector('.chart').innerHTML = percentileChart(sorted[i], card.clientWidth);
  }
}

function renderBreakdown() {
  const { breakdown } = report.latencies;
  $('breakdown').hidden = !breakdown.length;
  for (const { title, measured } of breakdown) {
    const times = [measured.median, measured.p99, measured.slowest].map(time => formatTime(time));
    const cells = [measured.count.toLocaleString('en'), ...times].map(text => element('td', {}, text));
    $('breakdown').tBodies[0].append(element('tr', {}, element('th', { scope: 'row' }, title), ...cells));
  }
}

function renderResiduals() {
  const index = name => (isCrowded ? Object.keys(report.timeline.residuals).indexOf(name) : sessionNames.indexOf(name));
  const series = Object.entries(report.timeline.residuals)
    .map(([name, { items }]) => [name, items.filter(([, norm]) => norm > 0)])
    .filter(([, points]) => points.length);
  $('residuals-section').hidden = !series.length;
  if (!series.length) return;

  const width = $('residuals').clientWidth;
  const height = 210;
  const left = 46;
  const top = 8;
  const bottom = height - 20;

  const exponents = series.flatMap(([, points]) => points.map(([, norm]) => Math.log10(norm)));
  const low = Math.floor(Math.min(...exponents));
  const high = Math.floor(Math.max(...exponents) + 1);
  const toX = time => left + ((width - left - 4) * (time - report.from)) / (report.to - report.from || 1);
  const toY = exponent => bottom - ((bottom - top) * (exponent - low)) / (high - low);

  const parts = [
    ...timeAxis(report.from, report.to, toX, width, top, bottom, bottom + 15),
    ...ticks(low, high, 5)
      .filter(Number.isInteger)
      .flatMap(exponent => [
        svgLine('gridline', left, toY(exponent), width, toY(exponent)),
        svgText(left - 6, toY(exponent) + 4, `1e${exponent}`.replace('-', '−'), 'text-anchor="end"'),
      ]),
    ...series.map(
      ([name, points]) => `<path stroke="${seriesColor(index(name))}" stroke-width="4" stroke-linecap="round"
      d="${points.map(([at, norm]) => `M${toX(at).toFixed(1)} ${toY(Math.log10(norm)).toFixed(1)}h0`).join('')}"/>`,
    ),
  ];

  renderLegend(
    'residuals-legend',
    series.map(([name]) => [seriesSymbol(index(name)), name]),
  );
  $('residuals').innerHTML = svgImage('Residual norm of each session over time', width, height, parts);
}
