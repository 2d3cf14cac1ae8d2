// Cancellation with `AbortSignal`.

/** Calls `callback` with the reason if `signal` is or becomes aborted. Returns a function that unregisters it. */
export function onAbort(signal, callback) {
  const handle = () => callback(signal.reason);
  if (signal?.aborted) handle();
  else signal?.addEventListener('abort', handle, { once: true });
  return () => signal?.removeEventListener('abort', handle);
}

/** Settles like `promise`, or rejects as soon as `signal` is aborted. */
export function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const unregister = onAbort(signal, reject);
    promise.then(resolve, reject).finally(unregister);
  });
}

export function sleep(milliseconds, signal) {
  let timer;
  const elapsed = new Promise(resolve => {
    timer = setTimeout(resolve, milliseconds);
  });
  return abortable(elapsed, signal).finally(() => clearTimeout(timer));
}
