// Rules for the fields of the objects that the caller passes.

import { describe, invalid, isId, isIndex, isName, listed, typeName } from './input.js';

/** @typedef {{ isValid: (value: any) => boolean, expected: string }} Rule */

/**
 * @param {string} expected Completes "expected …" in an error message.
 * @param {Rule['isValid']} isValid
 * @returns {Rule}
 */
export const rule = (expected, isValid) => ({ expected, isValid });

/** @param {Rule} required */
export const optional = required => rule(required.expected, value => value == null || required.isValid(value));

/** @param {Rule} element */
export function listOf(element) {
  return rule(`an array in which each element is ${element.expected}`, list => {
    if (!Array.isArray(list) && !ArrayBuffer.isView(list)) return false;
    return Array.from(/** @type {any} */ (list)).every(element.isValid);
  });
}

export const ANY = rule('anything', () => true);
export const ARRAY = rule('an array', Array.isArray);
export const COUNT = rule('a positive integer', count => isIndex(count) && count > 0);
export const ID = rule('an index or a name', isId);
export const NAME = rule('a string of 1 to 256 bytes', isName);
export const NUMBER = rule('a finite number', Number.isFinite);

/**
 * Returns `value` if it is valid.
 * @param {any} value
 * @param {Rule} rule
 * @param {string} path
 * @param {string} code
 */
export function checkedValue(value, { isValid, expected }, path, code) {
  if (!isValid(value)) throw invalid(code, path, expected, describe(value));
  return value;
}

/**
 * Returns `object` if it has only `fields`, and each of them is valid.
 * @param {any} object
 * @param {Record<string, Rule>} fields
 * @param {string} path
 * @param {string} code
 */
export function checked(object, fields, path, code) {
  // A Map or a Promise has no fields, so it would pass for `{}`.
  if (typeName(object) !== 'Object') throw invalid(code, path, 'a plain object', describe(object));

  const unknown = Object.keys(object).find(name => !Object.hasOwn(fields, name));
  if (unknown) {
    const known = Object.keys(fields).join(', ');
    throw invalid(code, path, `the fields ${known}`, `the unknown field ${unknown}`);
  }

  // This runs for every edge of a network, so it builds the path of a field only for an error.
  for (const name in fields) {
    const { isValid, expected } = fields[name];
    if (!isValid(object[name])) throw invalid(code, `${path}.${name}`, expected, describe(object[name]));
  }
  return object;
}

/** Returns the IDs of edges or outputs. `path` names the argument in errors. */
export function toEdgeIds(given, path = 'edges', code = 'invalid-costs') {
  return Array.from(listed(given), (edge, k) => {
    if (typeof edge !== 'object') return checkedValue(edge, ID, `${path}[${k}]`, code);
    const { from, to } = checked(edge, { from: NAME, to: NAME }, `${path}[${k}]`, code);
    return [from, to];
  });
}
