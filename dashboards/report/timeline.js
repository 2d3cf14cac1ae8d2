// The timeline: the clients' charts, and then one lane per node, with rows for its sessions, its faults and its votes.

const MARKS = {
  takeover: { name: 'Takeover', path: 'M-5-5H5L0 5Z' },
  restore: { name: 'Restore', path: 'M-5 5H5L0-5Z' },
  notice: { name: 'Event', path: 'M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0' },
  vote: { name: 'Vote', path: 'M-.75-5h1.5V5h-1.5Z' },
  certificate: { name: 'Certificate', path: 'M0-5L4 0L0 5L-4 0Z' },
  lie: { name: 'Lie', path: 'M-4-3L-3-4L0-1L3-4L4-3L1 0L4 3L3 4L0 1L-3 4L-4 3L-1 0Z' },
};
/** The kinds of mark that share a row. */
const MARK_ROWS = [['notice', 'restore', 'takeover'], ['vote', 'certificate'], ['lie']];
const ROW_HEIGHT = 19;
const MAX_SESSION_ROWS = 5;
const MAX_LISTED_EVENTS = 200;
const AXIS_HEIGHT = 20;

/** The fill of the class `late`. */
const HATCHING = `<defs><pattern id="hatching" width="6" height="6" patternUnits="userSpaceOnUse"
  patternTransform="rotate(45)"><rect width="6" height="6" fill="var(--background)"/>
  <rect width="2" height="6" fill="var(--error)"/></pattern></defs>`;

const { lanes } = report.timeline;
const hasTimeline = lanes.length > 0 || traffic?.intervals.length > 0;
const sessionNames = [
  ...new Set(
    lanes
      .flatMap(lane => lane.spans)
      .sort((a, b) => a.from - b.from)
      .map(span => span.session),
  ),
];
const isCrowded = sessionNames.length > MAX_SESSION_ROWS;
const view = { from: report.from, to: report.to, cursor: null };

const faultKinds = new Set(lanes.flatMap(lane => lane.faults).map(({ text }) => text.split(' ')[0]));

/** Replaces the identifiers of this run's faults in `text` with their names. */
const nameFaults = text => text.replace(/[\w-]+/g, word => (faultKinds.has(word) ? nameFault(word) : word));

for (const { faults, marks, spans } of lanes) {
  for (const item of [...faults, ...(marks.lie?.items ?? [])]) item.text = nameFaults(item.text);
  for (const span of spans) span.end &&= span.end.replaceAll('_', ' ');
}

const textContext = document.createElement('canvas').getContext('2d');

/** Returns the width of a label in the font that the style sheet gives it. */
function textWidth(text, weight = 400) {
  textContext.font = `${weight} 11.5px system-ui, sans-serif`;
  return textContext.measureText(text).width;
}

/** Assigns each item to the first row in which it overlaps no other. Returns the rows. */
function packRows(items, extent) {
  const rows = [];
  for (const item of items.toSorted((a, b) => extent(a)[0] - extent(b)[0])) {
    const row = rows.find(row => extent(row.at(-1))[1] + 4 <= extent(item)[0]);
    if (row) row.push(item);
    else rows.push([item]);
  }
  return rows;
}

/** Returns a function for each row of a lane, which draws the row at a given height. */
function laneRows(lane, toX, width) {
  const isVisible = ({ from, to }) => to >= view.from && from <= view.to;
  const bar = (
    { from, to },
    y,
    attributes,
    title,
  ) => `<rect x="${toX(from)}" y="${y + 2}" height="${ROW_HEIGHT - 4}" rx="3"
    width="${Math.max(3, toX(to) - toX(from))}" ${attributes}><title>${escapeMarkup(title)}</title></rect>`;
  const period = ({ from, to }) => `from ${formatTime(from)} to ${formatTime(to)}`;
  const spans = lane.spans.filter(isVisible);

  const sessionRow = name => y =>
    spans
      .filter(span => span.session === name)
      .map(span => {
        const text = `${name}, epoch ${span.epoch}`;
        const title = `${text}, ${period(span)}${span.end ? `: ${span.end}` : ''}`;
        const late = latePeriods(span).filter(part => toX(part.to) - toX(part.from) >= 1);

        // The label goes into the widest part of the bar that is not hatched.
        const starts = [span.from, ...late.map(part => part.to).sort((a, b) => a - b)];
        const ends = [...late.map(part => part.from).sort((a, b) => a - b), span.to];
        const widths = starts.map((start, index) => toX(ends[index]) - toX(start));
        const widest = widths.indexOf(Math.max(...widths));
        const labels = [span.end && `${text}, until ${span.end}`, text, name];
        const label = labels.find(label => label && textWidth(label, 600) < widths[widest] - 8);

        return [
          bar(span, y, `fill="${seriesColor(sessionNames.indexOf(name))}"`, title),
          svgText(toX(starts[widest]) + 5, y + 13.5, label ?? '', 'class="inside"'),
          ...late.map(part => bar(part, y, 'class="late"', `Updates of ${name} were late ${period(part)}`)),
        ].join('');
      })
      .join('');
  const countRow = y => {
    const counts = Array.from(
      { length: Math.ceil(width / 2) },
      (_, x) => spans.filter(span => toX(span.from) < 2 * x + 2 && toX(span.to) >= 2 * x).length,
    );
    const most = Math.max(...counts);
    const steps = counts.map(count => `V${y + 2 + (ROW_HEIGHT - 4) * (1 - count / most)}h2`);
    return (
      `<path fill="${seriesColor(0)}" d="M0 ${y + ROW_HEIGHT - 2}${steps.join('')}V${y + ROW_HEIGHT - 2}Z"/>` +
      svgText(width, y - 5, `up to ${plural(most, 'session')}`, 'text-anchor="end"')
    );
  };
  const names = sessionNames.filter(name => !isCrowded && spans.some(span => span.session === name));
  const sessionRows = isCrowded && spans.length ? [countRow] : names.map(sessionRow);

  // A label goes inside its bar, after it or before it. If it fits nowhere, it is shortened.
  const placeLabel = (fault, label = fault.text) => {
    const left = toX(fault.from);
    const right = Math.max(left + 3, toX(fault.to));
    const room = textWidth(label) + 10;
    const x = room <= right - left ? left : right + room <= width ? right : left - room;
    if (x < 0 && label.length > 1) return placeLabel(fault, `${label.slice(0, -2)}…`);
    return { ...fault, label, labelX: x + 5, extent: [Math.min(left, x), Math.max(right, x + room)] };
  };
  const faults = lane.faults.filter(isVisible).map(fault => placeLabel(fault));
  const faultRows = packRows(faults, fault => fault.extent).map(
    row => y =>
      row
        .map(
          fault =>
            bar(fault, y, `class="${fault.is_byzantine ? 'byzantine' : 'fault'}"`, `${fault.text} ${period(fault)}`) +
            svgText(fault.labelX, y + 13.5, fault.label, 'class="fault-label"'),
        )
        .join(''),
  );

  const marksOf = kind =>
    (lane.marks[kind]?.items ?? [])
      .filter(({ at }) => isVisible({ from: at, to: at }))
      .map(mark => ({ ...mark, kind }));
  const markRows = MARK_ROWS.map(kinds => kinds.flatMap(marksOf))
    .filter(marks => marks.length)
    .map(
      marks => y =>
        marks
          .map(
            ({
              at,
              kind,
              text,
            }) => `<path class="${kind}" transform="translate(${toX(at)} ${y + ROW_HEIGHT / 2})" d="${MARKS[kind].path}">
      <title>${escapeMarkup(`${lane.name} ${text} at ${formatTime(at, 5)}`)}</title></path>`,
          )
          .join(''),
    );
  return [...sessionRows, ...faultRows, ...markRows];
}

function renderTimeline() {
  const width = $('timeline').clientWidth;
  const parts = [];
  const toX = time => 5 + (width - 10) * Math.min(1, Math.max(0, (time - view.from) / (view.to - view.from || 1)));

  const charts = trafficCharts(view, toX, width, AXIS_HEIGHT);
  parts.push(...charts.parts);

  let y = AXIS_HEIGHT + charts.height;
  for (const lane of lanes) {
    const role = lane.faults.some(fault => fault.is_byzantine) ? ' (Byzantine)' : '';
    parts.push(svgLine('gridline', 0, y + 0.5, width, y + 0.5), svgText(0, y + 17, lane.name + role, 'class="name"'));
    y += 22;
    for (const row of laneRows(lane, toX, width)) {
      parts.push(row(y));
      y += ROW_HEIGHT;
    }
    y += 6;
  }

  if (failure?.at >= view.from && failure.at <= view.to) {
    parts.push(svgLine('violated', toX(failure.at), AXIS_HEIGHT, toX(failure.at), y));
  }
  parts.push(svgLine('cursor', 0, AXIS_HEIGHT, 0, y));

  const label = 'Timeline of each node and of the clients’ updates. The list of events and the summary describe it.';
  const axis = timeAxis(view.from, view.to, toX, width, AXIS_HEIGHT, y, AXIS_HEIGHT - 6);
  $('timeline').innerHTML = svgImage(label, width, y, [HATCHING, ...axis, ...parts]);
  $('zoom-out').disabled = view.from === report.from && view.to === report.to;
  moveCursor(view.cursor);
}

/** Moves the line that marks the selected time, or hides it for `null`. */
function moveCursor(time) {
  view.cursor = time;
  const line = $('timeline').querySelector('.cursor');
  if (!line) return;

  const fraction = (time - view.from) / (view.to - view.from || 1);
  const width = line.ownerSVGElement.width.baseVal.value;
  line.style.display = time !== null && fraction >= 0 && fraction <= 1 ? '' : 'none';
  line.setAttribute('transform', `translate(${5 + (width - 10) * fraction})`);
}

/** Returns the faults, the changes of ownership and the marks of these kinds, in order. */
function notableEvents(kinds = ['takeover', 'restore', 'notice']) {
  return lanes
    .flatMap(lane => [
      ...lane.faults.map(({ from, to, text }) => ({
        at: from,
        text: `${text}${lane.name === 'clients' ? '' : ` on ${lane.name}`}${to > from ? ` for ${formatTime(to - from)}` : ''}`,
      })),
      ...lane.spans
        .filter(span => span.end && !isCrowded)
        .map(span => ({ at: span.to, text: `${lane.name} stopped serving ${span.session}: ${span.end}` })),
      ...kinds
        .flatMap(kind => lane.marks[kind]?.items ?? [])
        .map(({ at, text }) => ({ at, text: `${lane.name} ${text}` })),
    ])
    .sort((a, b) => a.at - b.at);
}

function renderEventList() {
  const events = notableEvents(['takeover', 'restore', 'notice', 'lie', 'certificate']).slice(0, MAX_LISTED_EVENTS);
  $('events').hidden = !events.length;
  $('events').firstChild.textContent =
    `${events.length < MAX_LISTED_EVENTS ? 'All' : 'The first'} ${plural(events.length, 'event')}`;
  $('events').lastChild.append(
    ...events.map(({ at, text }) => element('li', {}, element('time', {}, formatTime(at, 5)), text)),
  );
}

/** Sets up the timeline. `onSelect` is called with the time at which the reader clicks. */
function startTimeline(onSelect) {
  const square = className => `<rect class="${className}" x="-6" y="-4" width="12" height="8" rx="2"/>`;
  const faults = lanes.flatMap(lane => lane.faults);
  renderLegend(
    'timeline-legend',
    [
      ...(isCrowded
        ? [[seriesSymbol(0), 'Number of sessions']]
        : sessionNames.map((name, i) => [seriesSymbol(i), `Owns ${name}`])),
      !isCrowded && lanes.length && traffic?.degradations.length && [square('late'), 'Updates are late'],
      faults.some(fault => !fault.is_byzantine) && [square('fault'), 'Injected fault'],
      faults.some(fault => fault.is_byzantine) && [square('byzantine'), 'Byzantine behavior'],
      ...Object.entries(MARKS)
        .filter(([kind]) => lanes.some(lane => lane.marks[kind]))
        .map(([kind, { name, path }]) => [`<path class="${kind}" d="${path}"/>`, name]),
      failure && [svgLine('violated', 0, -7, 0, 7), 'Violation'],
    ].filter(Boolean),
  );

  const { omitted_spans: omitted } = report.timeline;
  $('timeline-hint').textContent =
    `Select a time ${simulation ? 'to see the swarm and its messages, or ' : ''}to zoom in on it.` +
    (omitted ? ` The timeline omits ${plural(omitted, 'later session')}.` : '');

  $('timeline').onclick = event => {
    const { left, width } = $('timeline').getBoundingClientRect();
    const fraction = Math.min(1, Math.max(0, (event.clientX - left - 5) / (width - 10)));
    moveCursor(view.from + (view.to - view.from) * fraction);
    onSelect(view.cursor);
  };
  $('zoom-in').onclick = () => {
    const length = Math.max(1, (view.to - view.from) / 4);
    const center = view.cursor ?? failure?.at ?? view.from;
    view.from = Math.max(report.from, Math.min(center - length / 2, report.to - length));
    view.to = view.from + length;
    renderTimeline();
  };
  $('zoom-out').onclick = () => {
    Object.assign(view, { from: report.from, to: report.to });
    renderTimeline();
  };

  renderEventList();
}
