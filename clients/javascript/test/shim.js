// What api.test.js uses of `node:test` and `node:assert/strict`, for browsers.

const tests = [];

export const test = (title, run) => tests.push({ title, run });
export const after = () => {};

export async function runTests() {
  const results = [];
  for (const { title, run } of tests)
    results.push({
      title,
      failure: await Promise.resolve()
        .then(run)
        .catch(error => error.stack ?? `${error}`),
    });
  return results;
}

function ok(value, message = 'expected a true value') {
  if (!value) throw new Error(message);
}

const equal = (found, expected) => ok(Object.is(found, expected), `expected ${expected}, found ${found}`);

/** Returns JSON that does not depend on the order of fields. */
const toJson = value =>
  JSON.stringify(value, (_, field) =>
    field?.constructor === Object
      ? Object.fromEntries(
          Object.keys(field)
            .sort()
            .map(key => [key, field[key]]),
        )
      : field,
  );

function checkError(error, expected) {
  if (typeof expected === 'function') return ok(expected(error));
  for (const [name, value] of Object.entries(expected)) {
    if (value instanceof RegExp) ok(value.test(error[name]));
    else equal(error[name], value);
  }
}

export default {
  ok,
  equal,
  deepEqual: (found, expected) => equal(toJson(found), toJson(expected)),
  rejects: (promise, expected) =>
    promise.then(
      () => ok(false, 'expected a rejection'),
      error => checkError(error, expected),
    ),
  throws(run, expected) {
    try {
      run();
    } catch (error) {
      return checkError(error, expected);
    }
    ok(false, 'expected an exception');
  },
};
