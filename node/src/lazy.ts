// Reads the iterators that the function of a transaction has returned: alone, or in arrays and plain objects. An iterator
// runs code of the caller, whose writes belong in the commit. It does not show whether it uses the transaction, so each one is
// read to its end before the commit.

import { invalid } from './errors.js'
import {
  checkFinished,
  checkFinishedSync,
  checkQueriesRead,
  objectsIn,
  valuesIn,
} from './functions.js'
import type { Handle } from './native.js'
import { feeds } from './watching.js'

/** An iterator can be endless, and its transaction holds locks while it is read. */
const ITEMS_MAX = 10_000

/** An iterator that was read to its end. */
interface Buffered {
  items: unknown[]
  /** The return value of a generator. */
  last: unknown
}

/** Returns the iterators in the result of a function. */
export function iteratorsIn(result: unknown): Set<any> {
  return new Set([...objectsIn(result, isIterator)].filter(isIterator))
}

/** Returns the result with its iterators read. */
export async function readAhead<T>(result: T, transaction: Handle): Promise<T> {
  const replacements = new Map<unknown, unknown>()
  for (const source of iteratorsIn(result)) {
    const buffered = isAsync(source) ? await bufferAsync(source) : buffer(source)
    await checkFinished(buffered.items)
    checkNoWorkLeft(buffered, transaction)
    replacements.set(source, (isAsync(source) ? replayAsync : replay)(buffered))
  }
  return replaced(result, replacements)
}

/** Like `readAhead`, for `blockdb/sync`. */
export function readAheadSync<T>(result: T, transaction: Handle): T {
  const replacements = new Map<unknown, unknown>()
  for (const source of iteratorsIn(result)) {
    if (isAsync(source)) throw refusal('is async', "remove async, or import from 'blockdb'")
    const buffered = buffer(source)
    checkFinishedSync(buffered.items)
    checkNoWorkLeft(buffered, transaction)
    replacements.set(source, replay(buffered))
  }
  return replaced(result, replacements)
}

function checkNoWorkLeft({ items, last }: Buffered, transaction: Handle): void {
  const values = [...items, last]
  if (iteratorsIn(values).size > 0) throw refusal('yields iterators', 'yield arrays')
  checkQueriesRead(values, transaction)
}

function refusal(reason: string, advice: string): Error {
  return invalid(
    `the function returned an iterator that ${reason}, so it may use the transaction after the ` +
      `commit, and nothing was committed; ${advice}`,
  )
}

function tooLong(): Error {
  return refusal(
    'has more than 10,000 items',
    'return an array, or create it after the transaction',
  )
}

/** Copies the arrays and objects that lead to an iterator, because they can be frozen. All others stay the same. */
function replaced(value: any, replacements: Map<unknown, unknown>): any {
  if (replacements.has(value)) return replacements.get(value)
  if (valuesIn(value).length === 0 || iteratorsIn(value).size === 0) return value
  const copy = Array.isArray(value) ? [] : Object.create(Object.getPrototypeOf(value))
  replacements.set(value, copy)
  for (const name of Reflect.ownKeys(value)) {
    const field = Object.getOwnPropertyDescriptor(value, name)!
    if ('value' in field) field.value = replaced(field.value, replacements)
    Object.defineProperty(copy, name, field)
  }
  return copy
}

/** A feed of BlockDB does not count, because it runs no code that could use the transaction. */
function isIterator(value: any): boolean {
  if (typeof value !== 'object' || value === null || feeds.has(value)) return false
  return (Symbol.iterator in value || isAsync(value)) && typeof value.next === 'function'
}

function isAsync(iterator: object): boolean {
  return Symbol.asyncIterator in iterator
}

function buffer(source: Iterable<unknown>): Buffered {
  const iterator = source[Symbol.iterator]()
  const items = []
  while (items.length <= ITEMS_MAX) {
    const { done, value } = iterator.next()
    if (done) return { items, last: value }
    items.push(value)
  }
  iterator.return?.()
  throw tooLong()
}

async function bufferAsync(source: AsyncIterable<unknown>): Promise<Buffered> {
  const iterator = source[Symbol.asyncIterator]()
  const items = []
  while (items.length <= ITEMS_MAX) {
    const { done, value } = await iterator.next()
    if (done) return { items, last: value }
    items.push(value)
  }
  await iterator.return?.()
  throw tooLong()
}

function* replay({ items, last }: Buffered): Generator {
  for (const item of items) {
    if ((yield item) === undefined) continue
    throw invalid(
      'the generator cannot receive a value, because its transaction has read it before the commit; ' +
        'create it after the transaction',
    )
  }
  return last
}

async function* replayAsync(buffered: Buffered): AsyncGenerator {
  return yield* replay(buffered)
}
