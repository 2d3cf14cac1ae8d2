// DOM helpers, and the status message at the top of a page.

export const $ = id => document.getElementById(id);

export const prefersReducedMotion = () => matchMedia('(prefers-reduced-motion: reduce)').matches;

/** Creates an element. Each entry of `attributes` is set as a property if the element has one of that name. */
export function createElement(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name in element) element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

/** Copies `text` to the clipboard and briefly replaces the label of `button` with `confirmation`. */
export async function copyToClipboard(button, text, confirmation = 'Copied') {
  if (navigator.clipboard) await navigator.clipboard.writeText(text);
  else {
    // The Clipboard API is unavailable on pages served over plain HTTP from another machine.
    const field = createElement('textarea', { value: text });
    document.body.append(field);
    field.select();
    document.execCommand('copy');
    field.remove();
  }
  button.dataset.label ??= button.textContent;
  button.textContent = confirmation;
  setTimeout(() => {
    button.textContent = button.dataset.label;
  }, 1500);
}

let announcementTimer;

/** Shows a status message. Screen readers announce it once, after it has stopped changing. */
export function showStatus(headline, detail = '', severity = 'info') {
  if ($('status').textContent === `${headline} ${detail}`) return;
  $('status').replaceChildren(createElement('strong', {}, headline), ' ', createElement('span', {}, detail));
  $('status').className = severity;
  clearTimeout(announcementTimer);
  announcementTimer = setTimeout(() => {
    $('status-announcement').textContent = `${headline} ${detail}`;
  }, 800);
}

export const showError = (headline, detail) => showStatus(headline, detail, 'error');

export const showUnreachable = () => showError('Server unreachable.', 'This page will reconnect automatically.');
