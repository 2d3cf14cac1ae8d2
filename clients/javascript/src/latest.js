// A channel that holds one value, so that a slow consumer gets the newest.

/**
 * Yields what `produce(publish, stop)` publishes, until it returns or throws. A value is passed as a function, which is
 * called only if the consumer takes it. `stop` is aborted when the consumer leaves or `signal` is aborted.
 * @param {(publish: (getValue: () => any) => void, stop: AbortSignal) => Promise<unknown>} produce
 * @param {AbortSignal} [signal]
 */
export async function* latest(produce, signal) {
  signal?.throwIfAborted();
  const controller = new AbortController();
  /** @type {(() => any) | undefined} */
  let pending;
  /** @type {{ error?: unknown } | undefined} */
  let outcome;
  /** @type {(value?: unknown) => void} */
  let wake = () => {};
  const abort = () => {
    controller.abort();
    wake();
  };
  const publish = getValue => {
    pending = getValue;
    wake();
  };

  signal?.addEventListener('abort', abort);
  produce(publish, controller.signal)
    .then(
      () => ({}),
      error => ({ error }),
    )
    .then(result => {
      outcome = result;
      wake();
    });

  try {
    for (;;) {
      signal?.throwIfAborted();
      if (pending) {
        const getValue = pending;
        pending = undefined;
        yield getValue();
      } else if (!outcome) {
        await new Promise(resolve => {
          wake = resolve;
        });
      } else if ('error' in outcome) {
        throw outcome.error;
      } else {
        return;
      }
    }
  } finally {
    signal?.removeEventListener('abort', abort);
    controller.abort();
  }
}
