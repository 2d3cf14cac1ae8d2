// The form for uploading a system.

import { $ } from '../common/dom.js';

const isEdgeTable = file => /\.[ct]sv(\.gz)?$/i.test(file?.name);

/** Returns the comma-separated items of a text input. */
const listItems = input =>
  input.value
    .split(',')
    .map(item => item.trim())
    .filter(Boolean);

/** Returns the system that the form describes, as the `files` of `backend.create`. */
function chosenSystem() {
  const [matrix] = $('matrix').files;
  const json = $('json').value.trim();
  if (isEdgeTable(matrix)) {
    const ground = listItems($('ground'));
    const inject = listItems($('inject'));
    if (inject.length) return { edges: matrix, ground, inject };
    $('ground').focus();
    throw new Error(
      'This is a resistor network. Enter the nodes to ground and the currents to inject, then select Solve.',
    );
  }
  if (matrix) return matrix.name.endsWith('.json') ? { json: matrix } : { matrix, vector: $('vector').files[0] };
  if (json) return { json };
  throw new Error('No system was given. Choose a matrix file or enter a JSON request.');
}

/** Shows the fields that apply to the chosen file. */
function showUploadFields() {
  const isNetwork = isEdgeTable($('matrix').files[0]);
  $('network').hidden = !isNetwork;
  $('vector-field').hidden = isNetwork;
}

/** Calls `solve(files, options)` when the form is submitted or files are dropped on the page. */
export function initUpload(solve) {
  const submit = async event => {
    event?.preventDefault();
    $('upload-message').textContent = '';
    try {
      await solve(chosenSystem(), { method: $('method').value, tolerance: $('tolerance').value, update_every: 1 });
    } catch (error) {
      $('upload-message').textContent = error.message;
      $('upload-message').scrollIntoView({ block: 'nearest' });
    }
  };
  $('matrix').addEventListener('change', showUploadFields);
  $('upload-form').addEventListener('submit', submit);

  addEventListener('dragover', event => event.preventDefault());
  addEventListener('drop', event => {
    event.preventDefault();
    // If two files are dropped, the larger one is taken as the matrix.
    const files = [...event.dataTransfer.files].sort((a, b) => b.size - a.size);
    if (!files.length) return;
    for (const [i, input] of [$('matrix'), $('vector')].entries()) {
      const transfer = new DataTransfer();
      if (files[i]) transfer.items.add(files[i]);
      input.files = transfer.files;
    }
    showUploadFields();
    submit();
  });
}
