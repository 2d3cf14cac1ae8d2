// The verdicts, the summary and the invariants.

/** Each verdict has a headline, a detail, and the class `ok`, `error` or `muted`. */
function safetyVerdict() {
  if (!simulation)
    return { headline: 'Not checked', detail: 'Only the report of a simulation lists invariants.', style: 'muted' };

  const violated = simulation.invariants.find(invariant => invariant.violations);
  if (violated) return { headline: 'Invariant violated', detail: failure?.invariant ?? violated.code, style: 'error' };

  if (simulation.losses) {
    const detail = `No invariant was violated, but ${simulation.losses.summary}.`;
    return { headline: 'Acknowledged data lost', detail, style: 'error' };
  }

  const checks = simulation.invariants.reduce((sum, invariant) => sum + invariant.checks, 0);
  const detail = `${plural(simulation.invariants.length, 'invariant')}, ${plural(checks, 'check')}`;
  return { headline: 'All invariants held', detail, style: 'ok' };
}

function availabilityVerdict() {
  if (!traffic)
    return { headline: 'Not measured', detail: 'It needs the times of the single requests.', style: 'muted' };

  const detail = `of the requests completed within 1 s; ${traffic.recovery}`;
  return { headline: `${traffic.availability} %`, detail, style: traffic.availability >= 99.9 ? 'ok' : 'error' };
}

function latencyVerdict() {
  const { judged, is_server_only: isServerOnly } = report.latencies;
  const measured = judged.filter(summary => summary.measured);
  if (!measured.length) return { headline: 'Not measured', detail: 'No latencies were recorded.', style: 'muted' };

  const verdicts = measured.flatMap(({ measured }) => [measured.target, measured.maximum, measured.sla]);
  const missed = verdicts.filter(verdict => verdict === 'missed').length;
  const met = verdicts.filter(verdict => verdict === 'met').length;
  const headline = missed ? `${missed} of ${verdicts.length} limits missed` : `${plural(met, 'limit')} met`;

  const hasMissed = ({ measured }) => [measured.target, measured.maximum, measured.sla].includes('missed');
  const candidates = missed ? measured.filter(hasMissed) : measured;
  const shown = candidates.find(summary => summary.operation === 'cost_propagation') ?? candidates[0];
  const details = [
    `p99 of ${shown.title.toLowerCase()} ${formatTime(shown.measured.p99)}`,
    isServerOnly && 'inside the servers only',
    !missed && met < verdicts.length && `too few samples for ${verdicts.length - met} more`,
  ];
  const style = missed ? 'error' : isServerOnly ? 'muted' : 'ok';
  return { headline, detail: details.filter(Boolean).join('; '), style };
}

function renderOverview() {
  document.title = `weir: ${report.title}`;
  $('kind').textContent = simulation ? 'simulation report' : hasTimeline ? 'recording report' : 'latency report';
  $('title').textContent = report.title;

  const verdicts = { Safety: safetyVerdict(), Availability: availabilityVerdict(), Latency: latencyVerdict() };
  for (const [name, { headline, detail, style }] of Object.entries(verdicts)) {
    const value = element('dd', {}, element('strong', { class: style }, headline), ' ', detail);
    $('verdicts').append(element('div', {}, element('dt', {}, name), value));
  }

  const warnings = [
    ...(simulation?.missed_objectives ?? []).map(text => `The scenario’s objective was missed: ${text}.`),
    ...report.warnings.map(text => `Incomplete. ${text}.`),
  ];
  $('warnings').append(...warnings.map(text => element('li', {}, text)));

  const reduction = failure?.reduction && `${failure.reduction} This report shows the minimized run.`;
  const sentences = [reduction, ...report.summary.map(nameFaults)].filter(Boolean);
  $('summary').append(...sentences.map(text => element('li', {}, text)));
  $('reproduce').hidden = !simulation;
  $('reproduce').append('To reproduce: ', element('code', {}, simulation?.command));
  $('reproduce').append(`Its trace has the fingerprint ${simulation?.trace}.`);
  $('scenario').textContent = simulation?.scenario;
  if (failure?.reduction) $('scenario-title').textContent = 'Minimized scenario';
  if (failure) renderViolation();
}

function renderViolation() {
  const { detail, source, at, description } = failure;
  const periods = lanes
    .flatMap(({ name, spans }) => spans.filter(span => span.from <= at).map(span => ({ name, ...span })))
    .filter(span => source.split('/').includes(span.session))
    .sort((a, b) => a.from - b.from)
    .slice(-3);
  const owners = periods.map(
    ({ name, epoch, from, to, end }) =>
      `${name} in epoch ${epoch} from ${formatTime(from)}${end && end !== 'deleted' && to <= at ? ` to ${formatTime(to)} (${end})` : ''}`,
  );

  $('violation').hidden = false;
  $('violation').append(
    element('strong', {}, detail),
    element(
      'p',
      {},
      `Observed by ${source} at ${formatTime(at, 5)}.`,
      owners.length && ` The session’s owner was ${owners.join(', then ')}.`,
    ),
    element('p', { class: 'muted' }, `The invariant: ${description}`),
    ...simulation.exceeded_tolerances.map(text => element('p', {}, `This may be expected: ${text}`)),
  );
}

function renderInvariants() {
  $('invariants-hint').textContent =
    `The invariants that applied to this run${failure?.reduction ? ', before it was minimized' : ''}.`;
  $('invariants').append(
    ...simulation.invariants
      .toSorted((a, b) => b.violations - a.violations)
      .map(({ code, description, checks, violations }) =>
        element(
          'li',
          {},
          element('code', {}, code),
          element('span', {}, description),
          element(
            'b',
            { class: violations ? 'error' : 'ok' },
            violations ? plural(violations, 'violation') : plural(checks, 'check'),
          ),
        ),
      ),
  );
}

function renderCharts() {
  if (hasTimeline) renderTimeline();
  renderLatencies();
  renderResiduals();
}

renderOverview();
$('timeline-section').hidden = !hasTimeline;
for (const id of ['player', 'messages-section', 'scenario-section', 'invariants-section']) $(id).hidden = !simulation;
$('latency-hint').textContent =
  `${report.latencies.source} The median must be below the target. ` +
  'The SLA is the share of operations that must be within the maximum.' +
  (simulation ? ' The network, the store and the nodes’ CPU take simulated time, by a table of costs.' : '');
renderBreakdown();
startTimeline(at => {
  if (!simulation) return;
  player.seek(at);
  showMessages({ at });
});
if (simulation) {
  renderMessages();
  renderInvariants();
}
renderCharts();

const player = simulation && new Player();
window.onresize = () => {
  renderCharts();
  player?.render();
};
