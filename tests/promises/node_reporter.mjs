// A reporter for `node --test FILE` that writes the results in the format of xtask/src/promises/results.rs.

import { resolve } from 'node:path'
import { inspect } from 'node:util'

const file = process.argv.at(-1)

export default async function* report(events) {
  // The names of the current test and of the tests that contain it.
  const names = []
  let errorOutput = ''
  for await (const { type, data } of events) {
    if (type === 'test:stderr') errorOutput += data.message
    if (type === 'test:start') names.splice(data.nesting, Infinity, data.name)
    if (type !== 'test:pass' && type !== 'test:fail') continue

    const { error, type: kind } = data.details
    // The tests inside a group have their own results.
    if (error ? error.failureType === 'subtestsFailed' : kind === 'suite') continue

    // Node reports a file that ends with an error as a test with the name of the file.
    const isWholeFile = resolve(data.name) === resolve(file)
    const name = isWholeFile ? file : [file, ...names.slice(0, data.nesting), data.name].join('::')
    const result = isWholeFile && error ? failure(errorOutput) : resultOf(data)
    yield JSON.stringify({ name, ...result }) + '\n'
  }
}

function resultOf({ skip, todo, details: { error } }) {
  if (skip || todo) return { outcome: 'skipped', message: String(skip || todo) }
  return error ? failure(inspect(error.cause ?? error)) : { outcome: 'passed', message: '' }
}

function failure(message) {
  return { outcome: 'failed', message: message.toWellFormed() }
}
