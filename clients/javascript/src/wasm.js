// Loads the WebAssembly module, and calls it. wasm/src/lib.rs describes the interface.

import { WeirError, errorFor } from './errors.js';

let compiled;
let current;

async function compile() {
  // Bundlers recognize this form, and copy the file.
  const url = new URL('./weir.wasm', import.meta.url);
  // The name is not a literal, so that bundlers for browsers leave it alone.
  const files = 'node:fs/promises';
  if (url.protocol === 'file:') {
    const { readFile } = await import(files);
    return WebAssembly.compile(await readFile(url));
  }

  const response = await fetch(url);
  if (!response.ok) throw new Error(`HTTP status ${response.status}`);
  return WebAssembly.compile(await response.arrayBuffer());
}

function loadError(cause) {
  if (cause.code === 'ENOENT') {
    const hint =
      'install Rust, run clients/javascript/scripts/build-wasm in your clone of weir, and install the package again; ' +
      'or solve on a server, with connect(url)';
    const message = `a local solve needs weir.wasm, and the package was installed without it; ${hint}`;
    return new WeirError('wasm-unavailable', message, { cause, hint });
  }

  const hint =
    'bundle as ES modules, and serve weir.wasm next to them; with Vite 7, add weir-solver to ' +
    'optimizeDeps.exclude; in a clone, run clients/javascript/scripts/build-wasm';
  return new WeirError('wasm-unavailable', `cannot load weir.wasm: ${cause.message}`, { cause, hint });
}

/**
 * Returns the instance that all systems share. After a panic, that is a new one.
 * @returns {Promise<Instance>}
 */
export function instance() {
  compiled ??= compile().catch(cause => {
    compiled = undefined;
    current = undefined;
    throw loadError(cause);
  });
  current ??= compiled.then(module => new Instance().start(module));
  return current;
}

class Instance {
  #exports;
  /** @type {string | undefined} */
  #panic;
  /** @type {WeirError | undefined} */
  #failure;

  /** @param {WebAssembly.Module} module */
  async start(module) {
    const weir = {
      now: () => performance.now(),
      panicked: (at, length) => {
        this.#panic = this.#text(at, length);
      },
    };
    this.#exports = (await WebAssembly.instantiate(module, { weir })).exports;
    this.#exports.start();
    return this;
  }

  get hasFailed() {
    return Boolean(this.#failure);
  }

  /** Sends `request` with typed `arrays`. Returns the reply, whose `arrays` are copies of those that the module returns. */
  call(request, arrays = []) {
    if (this.#failure) throw this.#failure;

    let reply;
    try {
      for (const array of [...arrays, new TextEncoder().encode(JSON.stringify(request))]) {
        const at = this.#exports.allocate(array.BYTES_PER_ELEMENT, array.length) >>> 0;
        new array.constructor(this.#exports.memory.buffer, at, array.length).set(array);
      }
      const length = this.#exports.call();
      reply = JSON.parse(this.#text(this.#exports.reply(), length));
    } catch (cause) {
      // The module's memory may be inconsistent, so all its systems are lost.
      current = undefined;
      this.#exports = undefined;
      const hint = 'create the system again; unless it is too large, this is a bug in weir, so please report it';
      const message = `the WebAssembly solver has failed: ${this.#panic ?? /** @type {Error} */ (cause).message}`;
      this.#failure = new WeirError('internal-error', message, { cause, hint });
      throw this.#failure;
    }

    if (reply.rejected) throw toError(reply.rejected);
    return { ...reply.value, arrays: reply.arrays.map(array => this.#copyArray(array)) };
  }

  #copyArray([width, at, length]) {
    const Type = width === 8 ? Float64Array : Uint32Array;
    return new Type(this.#exports.memory.buffer, at, length).slice();
  }

  #text(at, length) {
    return new TextDecoder().decode(new Uint8Array(this.#exports.memory.buffer, at >>> 0, length));
  }
}

export const toError = ({ code, message, hint, undetermined }) =>
  errorFor(code, message, { hint: hint ?? undefined, undetermined });
