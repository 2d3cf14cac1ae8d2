// N-1 screening: evaluates the outage of each line, lists the worst, and shows one of them. The system never changes.

import { $, createElement } from '../common/dom.js';
import { countOf, formatCount, formatPercent, toSentence } from '../common/format.js';
import { toPageError } from './session.js';

/** How many outages are listed that only overload lines. */
const LISTED_OVERLOADS = 5;
/** How many outages are listed that create an island. */
const LISTED_ISLANDS = 2;

/** Returns the `count` items with the highest `score`. */
const highest = (items, score, count) => items.toSorted((a, b) => score(b) - score(a)).slice(0, count);

const largestImbalance = ({ islands }) => Math.max(...islands.map(({ imbalance }) => Math.abs(imbalance)));

export class Screening {
  constructor(picture, editor) {
    this.picture = picture;
    this.editor = editor;
    $('screen').addEventListener('click', () => this.run(signal => this.screen(signal)));
    $('back').addEventListener('click', () => {
      $('outages').querySelector('[aria-pressed=true]')?.focus({ preventScroll: true });
      this.showLive();
    });
    addEventListener('keydown', event => {
      if (event.key === 'Escape' && picture.outage) this.showLive();
    });
  }

  /** Discards the results. With a `session`, offers to screen the picture's network. */
  reset(session) {
    this.controller?.abort();
    Object.assign(this, { session, version: undefined });
    this.showLive();
    $('screening').hidden = !session;
    $('screening-stale').hidden = true;
    $('screening-summary').textContent = '';
    $('outages').replaceChildren();
  }

  /** Marks the results as outdated if the system has reached another `version`. */
  markVersion(version) {
    $('screening-stale').hidden = !(version > this.version);
  }

  /** Runs a query in place of the one in progress, and shows its error. */
  async run(query) {
    this.controller?.abort();
    this.controller = new AbortController();
    const { signal } = this.controller;
    await query(signal).catch(error => {
      if (!signal.aborted)
        $('screening-summary').textContent = `Screening failed. ${toSentence(toPageError(error).message)}`;
    });
  }

  async screen(signal) {
    $('outages').replaceChildren();
    this.version = undefined;
    this.showLive();
    $('screening-summary').textContent = 'Screening…';

    // The demo's updates must be undone first, or the results would be stale.
    await this.editor.finishMove();
    const system = await this.session.open();

    const overloading = [];
    const islanding = [];
    let count = 0;
    let failed = 0;
    let unchecked = 0;
    let version;
    for await (const result of system.whatIf('each_edge', { signal })) {
      count++;
      version = result.version;
      unchecked = result.baseUndetermined;
      if (result.error) failed++;
      if (result.violations) overloading.push(result);
      if (result.islandCount) islanding.push(result);
    }

    const { network } = this.picture;
    $('screening-summary').replaceChildren(
      createElement('strong', {}, `${countOf(count, 'outage')} screened.`),
      network.hasLimits ? ` With new or worse overloads: ${formatCount(overloading.length)}.` : '',
      ` With\u00a0islands:\u00a0${formatCount(islanding.length)}.`,
      unchecked ? ` Limits not checked because of an existing island: ${formatCount(unchecked)}.` : '',
      failed ? ` Failed: ${formatCount(failed)}.` : '',
    );

    const overloadRow = ({ name, values: [worst] }) =>
      this.createRow(
        name,
        worst.loading ? `${worst.name} at ${formatPercent(worst.loading)}` : `${worst.name} beyond its limit`,
      );
    const islandRow = result => this.createRow(result.name, `cuts off ${network.formatFlow(largestImbalance(result))}`);
    const connected = overloading.filter(({ islandCount }) => !islandCount);
    $('outages').replaceChildren(
      ...highest(connected, ({ values }) => values[0].loading ?? 1, LISTED_OVERLOADS).map(overloadRow),
      ...highest(islanding, largestImbalance, LISTED_ISLANDS).map(islandRow),
    );

    this.version = version;
    this.markVersion(this.session.state?.version);
  }

  createRow(name, effect) {
    const onclick = () =>
      button.ariaPressed === 'true' ? this.showLive() : this.run(signal => this.showOutage(name, signal));
    const button = createElement(
      'button',
      { type: 'button', 'aria-pressed': 'false', 'data-name': name, onclick },
      createElement('span', {}, `Without ${name}`),
      ' ',
      createElement('span', {}, effect),
    );
    return createElement('li', {}, button);
  }

  async showOutage(name, signal) {
    const system = await this.session.open();
    const cases = [{ setEdge: [[name, { weight: 0 }]] }];
    for await (const { values, islands, error } of system.whatIf(cases, { report: { outputs: 'all' }, signal })) {
      if (error) throw error;

      const { network } = this.picture;
      const edge = network.edgeByName.get(name);
      // The edges are the first outputs.
      if (edge === undefined || network.edges.some((current, k) => current.name !== values[k]?.name))
        throw new Error('the edges have changed; try again');

      const flows = network.edges.map((_, k) => values[k].value ?? NaN);
      const violated = [...flows.keys()].filter(k => values[k].state === 'violated');
      const isWorse = k => Math.abs(flows[k]) > 1.01 * Math.abs(values[k].base);
      const [worst] = highest(violated.filter(isWorse), k => values[k].loading ?? 1, 1);

      $('outage-text').replaceChildren(
        createElement('strong', {}, `What if ${network.describeEdge(edge)} fails?`),
        ' ',
        [
          ...islands.map(island => network.describeIsland(island)),
          worst !== undefined && `${network.describeEdge(worst)} carries ${network.describeFlow(worst, flows[worst])}.`,
          'The live system is unchanged, and the heights still show it.',
        ]
          .filter(Boolean)
          .join(' '),
      );
      this.display({ name, edge, worst, flows });
      // Scrolls no further than necessary, so that the list stays in view if there is room.
      for (const id of ['picture', 'outage']) $(id).scrollIntoView({ block: 'nearest' });
    }
  }

  showLive() {
    this.display(null);
  }

  display(outage) {
    this.picture.outage = outage;
    this.picture.requestPaint();
    $('outage').hidden = !outage;
    for (const button of $('outages').querySelectorAll('button'))
      button.ariaPressed = String(button.dataset.name === outage?.name);
  }
}
