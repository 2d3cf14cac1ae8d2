// Conversions to and from the bytes that are signed or hashed.

export const utf8 = text => new TextEncoder().encode(text);

export const toHex = bytes => Array.from(new Uint8Array(bytes), byte => byte.toString(16).padStart(2, '0')).join('');

/** @param {string} text */
export const fromHex = text => Uint8Array.from(text.match(/../g) ?? [], pair => parseInt(pair, 16));

/**
 * Joins the bytes of typed arrays. Those are little-endian on every platform that supports WebAssembly.
 * @param {ArrayBufferView[]} parts
 */
export function concatenate(parts) {
  const bytes = new Uint8Array(parts.reduce((length, part) => length + part.byteLength, 0));
  let offset = 0;
  for (const part of parts) {
    bytes.set(new Uint8Array(part.buffer, part.byteOffset, part.byteLength), offset);
    offset += part.byteLength;
  }
  return bytes;
}

/**
 * Compares lexicographically, for `sort`.
 * @type {(left: Uint8Array, right: Uint8Array) => number}
 */
export function compareBytes(left, right) {
  const position = left.findIndex((byte, k) => byte !== right[k]);
  const isPrefix = position < 0 || position >= right.length;
  return isPrefix ? left.length - right.length : left[position] - right[position];
}
