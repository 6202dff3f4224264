// Makes the calls from Node. `../clients.py` describes the input and the output. The argument is the folder in which
// the packages are installed.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

import { openAwaited, openBlocking } from './blockdb.mjs'
import { openPostgres, openSqlite } from './peers.mjs'

const SYSTEMS = {
  awaited: openAwaited,
  blocking: openBlocking,
  sqlite: openSqlite,
  postgres: openPostgres,
}

const readTime = (_, value) => (value?.$ms === undefined ? value : new Date(value.$ms))

function writeTime(name, value) {
  return this[name] instanceof Date ? { $ms: this[name].getTime() } : (value ?? null)
}

/** Returns the seconds of the calls, or their results. Calls that block do not pay for `await`. */
async function callAll(call, values, isTimed) {
  const results = []
  const begun = performance.now()
  for (const value of values) {
    let result = call(value)
    if (result instanceof Promise) result = await result
    if (!isTimed) results.push(result)
  }
  return isTimed ? (performance.now() - begun) / 1000 : results
}

const load = createRequire(join(process.argv[2], 'package.json'))
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]()
const { system, place } = JSON.parse((await lines.next()).value)
const { version, calls, close } = await SYSTEMS[system](load, place)
console.log(JSON.stringify({ version, calls: Object.keys(calls) }))
for await (const line of lines) {
  const request = JSON.parse(line, readTime)
  const answer = await callAll(calls[request.call], request.arguments, request.timed)
  console.log(JSON.stringify(answer, writeTime))
}
await close()
