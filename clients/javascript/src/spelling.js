// "Did you mean" suggestions for misspelled names.

/** No known name is this long, and the edit distance takes quadratic time. */
const MAX_NAME_LENGTH = 64;

/**
 * Returns the Levenshtein distance.
 * @param {string} first
 * @param {string} second
 */
function editDistance(first, second) {
  let previous = Array.from({ length: second.length + 1 }, (_, j) => j);
  for (let i = 0; i < first.length; i++) {
    const row = [i + 1];
    for (let j = 0; j < second.length; j++)
      row.push(Math.min(previous[j] + Number(first[i] !== second[j]), previous[j + 1] + 1, row[j] + 1));
    previous = row;
  }
  return previous[second.length];
}

/**
 * Returns the closest of the `known` names, if it differs from `found` in at most a third of its letters.
 * @param {string} found
 * @param {readonly string[]} known
 * @returns {string | undefined}
 */
export function closestName(found, known) {
  if (found.length > MAX_NAME_LENGTH) return undefined;
  const candidates = known
    .map(name => ({ name, distance: editDistance(found.toLowerCase(), name.toLowerCase()) }))
    .filter(({ name, distance }) => 3 * distance <= Math.max(name.length, 3));
  return candidates.sort((first, second) => first.distance - second.distance)[0]?.name;
}
