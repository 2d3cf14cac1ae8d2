// The hash of certificates, which Web Crypto lacks. The package has no dependencies, because browsers load it unbundled.
// Source: O'Connor, Aumasson, Neves and Wilcox-O'Hearn, "BLAKE3: one function, fast everywhere", section 2.

const IV = [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19];
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
const ROUNDS = 7;

const BLOCK_BYTES = 64;
const CHUNK_BYTES = 1024;

const CHUNK_START = 1;
const CHUNK_END = 2;
const PARENT = 4;
const ROOT = 8;

const rotateRight = (word, bits) => (word >>> bits) | (word << (32 - bits));

/** Mixes two message words into the state words at `a`, `b`, `c` and `d`. */
function mix(state, a, b, c, d, first, second) {
  state[a] += state[b] + first;
  state[d] = rotateRight(state[d] ^ state[a], 16);
  state[c] += state[d];
  state[b] = rotateRight(state[b] ^ state[c], 12);

  state[a] += state[b] + second;
  state[d] = rotateRight(state[d] ^ state[a], 8);
  state[c] += state[d];
  state[b] = rotateRight(state[b] ^ state[c], 7);
}

/** Returns the next chaining value after a block of 16 words, which holds `length` bytes. */
function compress(chain, block, chunkIndex, length, flags) {
  const state = Uint32Array.of(...chain, ...IV.slice(0, 4), chunkIndex, 0, length, flags);
  let words = block;
  for (let round = 0; round < ROUNDS; round++) {
    for (let i = 0; i < 4; i++) mix(state, i, 4 + i, 8 + i, 12 + i, words[2 * i], words[2 * i + 1]);
    for (let i = 0; i < 4; i++) {
      mix(state, i, 4 + ((i + 1) % 4), 8 + ((i + 2) % 4), 12 + ((i + 3) % 4), words[8 + 2 * i], words[9 + 2 * i]);
    }
    words = PERMUTATION.map(position => words[position]);
  }
  return IV.map((_, i) => state[i] ^ state[i + 8]);
}

function hashChunk(bytes, chunkIndex, rootFlag) {
  let chain = IV;
  const lastStart = BLOCK_BYTES * Math.floor(Math.max(bytes.length - 1, 0) / BLOCK_BYTES);
  for (let start = 0; start <= lastStart; start += BLOCK_BYTES) {
    const part = bytes.subarray(start, start + BLOCK_BYTES);
    const block = new Uint32Array(16);
    new Uint8Array(block.buffer).set(part);

    const flags = (start === 0 ? CHUNK_START : 0) | (start === lastStart ? CHUNK_END | rootFlag : 0);
    chain = compress(chain, block, chunkIndex, part.length, flags);
  }
  return chain;
}

function hashTree(bytes, firstChunk, rootFlag) {
  if (bytes.length <= CHUNK_BYTES) return hashChunk(bytes, firstChunk, rootFlag);

  // The left subtree is the largest complete one that leaves something for the right.
  let leftChunks = 1;
  while (2 * leftChunks * CHUNK_BYTES < bytes.length) leftChunks *= 2;

  const left = hashTree(bytes.subarray(0, leftChunks * CHUNK_BYTES), firstChunk, 0);
  const right = hashTree(bytes.subarray(leftChunks * CHUNK_BYTES), firstChunk + leftChunks, 0);
  return compress(IV, [...left, ...right], 0, BLOCK_BYTES, PARENT | rootFlag);
}

/**
 * Returns the 32-byte hash.
 * @param {Uint8Array} bytes
 */
export const blake3 = bytes => new Uint8Array(Uint32Array.from(hashTree(bytes, 0, ROOT)).buffer);
