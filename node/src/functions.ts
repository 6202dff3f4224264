// Checks what the caller's functions of `transaction` and `update` have returned.

import { inspect, types } from 'node:util'
import { invalid } from './errors.js'
import type { Mode } from './line.js'

/** Refuses an async function in `blockdb/sync`. */
export function checkSync(given: unknown): void {
  if (!types.isAsyncFunction(given)) return
  throw invalid(
    "blockdb/sync cannot wait for an async function; remove async and await, or import from 'blockdb'",
  )
}

/** Refuses a result of `body` whose remaining code can use the transaction. The commit would store a part of its writes. */
export function finished<T>(result: T, body: Function, mode: Mode): T {
  // Only an async function can have seen the error of a rejected promise.
  const state = mode === 'sync' ? /^[^{]*{\s*<(pending|rejected)>/ : /^[^{]*{\s*<pending>/
  const isOpen = (it: any) =>
    types.isPromise(it)
      ? state.test(inspect(it, { depth: 0 }))
      : it === result && (types.isGeneratorObject(it) || typeof it?.then === 'function')
  const open = (Array.isArray(result) ? result : [result]).filter(isOpen)
  if (open.length === 0 || !mayPassOn(body)) return result
  // Their further calls fail because of the rollback. The caller gets the reason instead.
  void Promise.allSettled(open.filter(types.isPromise))
  throw invalid(
    'the function returned a promise or a generator that may use the transaction after the commit, ' +
      'so nothing was committed; finish it first, or put it into an object if it does not use it',
  )
}

/**
 * Whether other code can get the transaction of `body`. A promise does not show its code, so this reads the source. It is
 * false only if the function calls the methods of its collections itself, and names them nowhere else.
 */
function mayPassOn(body: Function): boolean {
  const [, tx, code] = /^[\w\s]*?\(?(\w+)(?:\)\s*(?={)|\)?\s*=>)(.*)/s.exec(String(body)) ?? []
  if (code === undefined) return true
  const taken = String.raw`\.collection\([^()]*\)`
  const declared = new RegExp(String.raw`(?:const|let) (\w+) ?= ?${tx}${taken}(?!\s*\.)`, 'g')
  const names = [tx, 'arguments', ...Array.from(code.matchAll(declared), it => it[1])].join('|')
  const called = new RegExp(String.raw`\b(?:${names})(?:${taken})?\s*\.(?!collection)\w+\(`, 'g')
  // An inner function can run later.
  const inner = code.search(/=>|\b(function|async)\b|$/)
  const rest = code.slice(0, inner).replace(declared, ' ').replace(called, ' ') + code.slice(inner)
  return new RegExp(String.raw`\b(?:${names})\b`).test(rest)
}

/** A function whose result is an assignment. `it => (it.tags ??= {})` changes nothing if the field exists. */
const ASSIGNS = /^[^{]*=>[^{]*[^=!<>{]=[^=>]/

/** Returns the function that makes the document of an update from the result of `change`. */
export function settling<D extends object>(argument: D, change: Function): (result: D | void) => D {
  const before = partsOf(argument)
  return result => {
    if (result === undefined || result === argument) return argument
    if (typeof result !== 'object' || result === null) {
      throw invalid(
        `the function of update must return a document or nothing, got ${typeof result}`,
      )
    }
    const after = partsOf(argument)
    if (!before.includes(result) && !after.includes(result)) return result
    const isUnchanged = after.length === before.length && after.every((it, at) => it === before[at])
    if (isUnchanged && !ASSIGNS.test(String(change))) return result
    throw invalid(
      'the function of update changed its argument and returned a part of it, which would replace ' +
        'the whole document; return the argument, a copy of the part, or nothing: it => { it.a = b }',
    )
  }
}

/** A document and its values at all levels. */
function partsOf(document: object): unknown[] {
  const [parts, seen] = [[document] as unknown[], new Set()]
  for (const part of parts) {
    if (typeof part !== 'object' || !part || ArrayBuffer.isView(part) || seen.has(part)) continue
    seen.add(part)
    for (const value of Object.values(part)) parts.push(value)
  }
  return parts
}
