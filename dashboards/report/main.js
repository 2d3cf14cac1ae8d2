// The verdict, the summary and the invariants.

const objectives = report.latencies
  .filter(it => it.measured)
  .map(it => it.measured)
  .flatMap(it => [it.meets_target, it.meets_maximum, it.meets_sla]);
const samples = report.latencies.reduce((sum, it) => sum + (it.measured?.count ?? 0), 0);
const missed = objectives.filter(isMet => !isMet).length;
const latencyVerdict = !objectives.length
  ? 'No latencies were recorded'
  : missed
    ? `${missed} of ${objectives.length} latency objectives missed`
    : `All ${objectives.length} tested latency objectives met, in ${plural(samples, 'sample')}`;

function renderOverview() {
  const violated = simulation?.invariants.filter(it => it.violations) ?? [];
  const [verdict, hasFailed] = !simulation
    ? [latencyVerdict, missed > 0 || !objectives.length]
    : violated.length
      ? [`Invariant violated: ${failure?.invariant ?? violated[0].code}`, true]
      : [`All ${plural(simulation.invariants.length, 'invariant')} held`, false];
  document.title = `weir: ${report.title}`;
  $('kind').textContent = simulation ? 'simulation report' : lanes.length ? 'recording report' : 'latency report';
  $('title').textContent = report.title;
  Object.assign($('verdict'), { textContent: verdict, className: hasFailed ? 'error' : 'ok' });
  $('warnings').append(...report.warnings.map(text => element('li', {}, `Incomplete. ${text}.`)));
  const reduction = failure && `${failure.reduction} This report shows the minimized run.`;
  $('summary').append(
    ...[reduction, ...report.summary.map(nameFaults), simulation && `${latencyVerdict}.`]
      .filter(Boolean)
      .map(text => element('li', {}, text)),
  );
  $('reproduce').hidden = !simulation;
  $('reproduce').append('To reproduce: ', element('code', {}, simulation?.command));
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
  );
  $('scenario').textContent = failure.scenario;
}

function renderInvariants() {
  $('invariants-hint').textContent =
    `The invariants that applied to this run${failure ? ', before it was minimized' : ''}.`;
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
  if (lanes.length) renderTimeline();
  renderLatencies();
  renderResiduals();
}

renderOverview();
$('timeline-section').hidden = !lanes.length;
$('scenario-section').hidden = !failure;
$('messages-section').hidden = $('invariants-section').hidden = !simulation;
$('latency-hint').textContent =
  'The median must be below the target. The SLA is the share of operations that must be within the maximum.' +
  (simulation ? ' Times are simulated: the network, the store and the solver take time, and nothing else does.' : '');
startTimeline(at => simulation && showMessages({ at }));
if (simulation) {
  renderMessages();
  renderInvariants();
}
renderCharts();
addEventListener('resize', renderCharts);
