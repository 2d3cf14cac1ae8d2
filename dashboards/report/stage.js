// A stage: rows of cards, and the messages that travel between them.

const MESSAGE_KINDS = {
  update: 'Report or update',
  solution: 'Streamed solution',
  stored: 'Store',
  ballot: 'Vote or certificate',
  failed: 'Error',
};
const MAX_DOTS = 150;

function kindOf({ from, to, text }) {
  if (text.startsWith('Error')) return 'failed';
  if (from === 'store' || to === 'store') return 'stored';
  if (/^(Validate|Voted|Declined|Certif|RequestCertificate)/.test(text)) return 'ballot';
  // The names of frames are in lowercase.
  return /^([a-z]|Publish)/.test(text) ? 'solution' : 'update';
}

/** Returns the three points of a quadratic curve between two boxes. Within a row, it hangs below them. */
function curveBetween(from, to) {
  const isInRow = Math.abs(from.top - to.top) < 1;
  const start = [from.center, from.top > to.top && !isInRow ? from.top : from.bottom];
  const end = [to.center, to.top > from.top && !isInRow ? to.top : to.bottom];
  const sag = isInRow ? Math.min(84, 26 + 0.11 * Math.abs(end[0] - start[0])) : 0;
  return [start, [(start[0] + end[0]) / 2, (start[1] + end[1]) / 2 + sag], end];
}

function pointOn([start, control, end], progress) {
  const rest = 1 - progress;
  const coordinate = axis =>
    rest * rest * start[axis] + 2 * rest * progress * control[axis] + progress ** 2 * end[axis];
  return [coordinate(0), coordinate(1)];
}

const curvePath = (className, [start, control, end]) => `<path class="${className}" d="M${start}Q${control} ${end}"/>`;

function arrowHead(className, curve) {
  const [x, y] = curve[2];
  const degrees = (Math.atan2(y - curve[1][1], x - curve[1][0]) * 180) / Math.PI;
  return `<path class="dot ${className}" transform="translate(${x} ${y}) rotate(${degrees})" d="M0 0L-11 5V-5Z"/>`;
}

/**
 * Draws on `stage`. `cardOf` returns the card of a party, if it has one. Each of `travelling` is a message and its
 * progress from 0 to 1, `current` is a message that is drawn as an arrow, and `broken` lists pairs of parties.
 */
function drawStage(stage, cardOf, { travelling = [], current, broken = [] }) {
  const origin = stage.getBoundingClientRect();
  const boxOf = card => {
    const { left, width, top, bottom } = card.getBoundingClientRect();
    return { center: left + width / 2 - origin.left, top: top - origin.top, bottom: bottom - origin.top };
  };
  const curveOf = ({ from, to }) => {
    const sender = cardOf(from);
    const receiver = to && cardOf(to);
    return sender && receiver && sender !== receiver ? curveBetween(boxOf(sender), boxOf(receiver)) : null;
  };

  const lines = new Set();
  const marks = [];
  const stride = Math.ceil(travelling.length / MAX_DOTS);
  for (const { message, index, progress } of travelling) {
    const curve = index % stride === 0 && curveOf(message);
    if (!curve) continue;

    const [x, y] = pointOn(curve, progress);
    lines.add(curvePath('link', curve));
    marks.push(`<circle class="dot ${kindOf(message)}" cx="${x}" cy="${y}" r="3.5"/>`);
  }

  for (const curve of broken.map(curveOf).filter(Boolean)) {
    marks.push(curvePath('link broken', curve));
    marks.push(`<path class="cross" transform="translate(${pointOn(curve, 0.5)})" d="M-5-5L5 5M-5 5L5-5"/>`);
  }

  const arrow = current && curveOf(current);
  if (arrow) marks.push(curvePath(`link current ${kindOf(current)}`, arrow), arrowHead(kindOf(current), arrow));

  stage.firstElementChild.innerHTML = [...lines, ...marks].join('');
}
