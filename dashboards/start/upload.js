'use strict';
// The form for uploading a system.

/** Calls `solve(files, options)` when the form is submitted or files are dropped on the page. */
function initUpload(solve) {
  const submit = async event => {
    event?.preventDefault();
    const files = { matrix: $('matrix').files[0], vector: $('vector').files[0], json: $('json').value.trim() };
    if (files.matrix) files.json = files.matrix.name.endsWith('.json') ? files.matrix : undefined;
    $('upload-message').textContent = '';
    try {
      if (!files.matrix && !files.json) throw new Error('No system was given. Choose a matrix file or enter a JSON request.');
      await solve(files, { method: $('method').value, tolerance: $('tolerance').value, update_every: 1 });
    } catch (error) {
      $('upload-message').textContent = error.message;
      $('upload-message').scrollIntoView({ block: 'nearest' });
    }
  };
  $('upload-form').addEventListener('submit', submit);
  addEventListener('dragover', event => event.preventDefault());
  addEventListener('drop', event => {
    event.preventDefault();
    // If two files are dropped, the larger one is taken as the matrix.
    const files = [...event.dataTransfer.files].sort((a, b) => b.size - a.size);
    if (!files.length) return;
    [$('matrix'), $('vector')].forEach((input, i) => {
      const transfer = new DataTransfer();
      if (files[i]) transfer.items.add(files[i]);
      input.files = transfer.files;
    });
    submit();
  });
}
