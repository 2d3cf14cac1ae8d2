// Cancellation with `AbortSignal`.

/**
 * Calls `callback` with the reason if `signal` is or becomes aborted. Returns a function that unregisters it.
 * @param {AbortSignal | undefined} signal
 * @param {(reason: unknown) => void} callback
 */
export function onAbort(signal, callback) {
  const handle = () => callback(signal?.reason);
  if (signal?.aborted) handle();
  else signal?.addEventListener('abort', handle, { once: true });
  return () => signal?.removeEventListener('abort', handle);
}

/**
 * Settles like `promise`, or rejects as soon as `signal` is aborted.
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const unregister = onAbort(signal, reject);
    promise.then(resolve, reject).finally(unregister);
  });
}

/**
 * @param {number} milliseconds
 * @param {AbortSignal} [signal]
 */
export function sleep(milliseconds, signal) {
  let timer;
  const elapsed = new Promise(resolve => {
    timer = setTimeout(resolve, milliseconds);
  });
  return abortable(elapsed, signal).finally(() => clearTimeout(timer));
}
