// Tables, states and lists that are refreshed in place. Text from the server is never parsed as HTML.

import { $, createElement } from './dom.js';
import { formatClock } from './format.js';

export const createNote = text => (text ? createElement('small', {}, text) : '');

export const createState = (label, severity) => createElement('b', { className: `state ${severity}` }, label);

export const warnIf = (condition, text) => (condition ? createElement('b', { className: 'warning' }, text) : text);

/** Like `replaceChildren`, but preserves unchanged nodes, so that the keyboard focus and selected text survive a refresh. */
export function updateChildren(parent, children) {
  if (parent.childNodes.length !== children.length) return parent.replaceChildren(...children);
  for (const [i, old] of [...parent.childNodes].entries()) {
    if (old.cloneNode().isEqualNode(children[i].cloneNode())) updateChildren(old, [...children[i].childNodes]);
    else old.replaceWith(children[i]);
  }
}

/**
 * Fills a table, or hides it if there are no rows. Each row maps column headings to the contents of its cells, and the
 * first cell is the row's heading. A column without any content is omitted.
 */
export function renderTable(id, textColumns, numberColumns, rows) {
  const columns = [...textColumns, ...numberColumns].filter(column => rows.some(row => row[column]));
  const classOf = column => (numberColumns.includes(column) ? 'number' : '');
  const createRow = row =>
    createElement(
      'tr',
      {},
      ...columns.map((column, i) => {
        const contents = [row[column]].flat().filter(Boolean);
        return i
          ? createElement('td', { className: classOf(column), 'data-label': column }, ...contents)
          : createElement('th', { scope: 'row' }, ...contents);
      }),
    );
  const headings = columns.map(column => createElement('th', { scope: 'col', className: classOf(column) }, column));

  $(id).hidden = !rows.length;
  updateChildren($(id), [
    createElement('thead', {}, createElement('tr', {}, ...headings)),
    createElement('tbody', {}, ...rows.map(createRow)),
  ]);
}

/** Returns the items of a `<dl>`, from an object that maps terms to their contents. Empty ones are omitted. */
export const createFacts = facts =>
  Object.entries(facts)
    .filter(([, contents]) => contents)
    .map(([term, contents]) =>
      createElement('div', {}, createElement('dt', {}, term), createElement('dd', {}, ...[contents].flat())),
    );

/** Returns the item of a list of events. */
export const createEvent = ({ timestamp, text, severity = '' }) =>
  createElement(
    'li',
    { className: severity },
    createElement('time', { dateTime: timestamp }, formatClock(timestamp)),
    ' ',
    createElement('span', {}, text),
  );
