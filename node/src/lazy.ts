// Reads the generators that the function of a transaction has returned, alone or in an array, before the commit. Their code
// can use the transaction, and its writes belong in the commit.
//
// Any other iterator stays unchanged, because it can block or have further methods, as a feed or a cursor does. If it uses
// the transaction after the commit, this call fails.

import { invalid } from './errors.js'
import { checkFinished, checkFinishedSync, checkQueriesRead } from './functions.js'
import { Reading } from './reading.js'
import type { Transaction } from './transaction.js'

/** The number of items that are read from each generator before the commit. A generator can be endless. */
const ITEMS_MAX = 10_000

const GENERATOR_TAGS = ['Generator', 'AsyncGenerator', 'Iterator Helper']
const GENERATOR_KEYS = ['next', 'throw', 'return', Symbol.iterator, Symbol.asyncIterator]

/** The beginning of a generator. */
interface Buffered {
  items: unknown[]
  /** The last step, if the generator has ended. */
  end?: IteratorReturnResult<unknown>
}

/** What callers get in place of the generators that were read. A later attempt can return the same generator. */
const replacements = new WeakMap<object, object>()

/** Whether a result is a generator, or an array with one. */
export function hasGenerator(result: unknown): boolean {
  return Array.isArray(result) ? result.some(isGenerator) : isGenerator(result)
}

/** Returns the result with its generators read. */
export async function readAhead<T>(result: T, transaction: Transaction<'async'>): Promise<T> {
  const reading = new Reading(transaction)
  try {
    for (const source of unreadGenerators(result)) {
      const buffered = await reading.run(() =>
        isAsync(source) ? bufferAsync(source) : buffer(source),
      )
      await checkFinished(buffered.items)
      checkQueriesRead(buffered.items, transaction.handle)
      replacements.set(source, (isAsync(source) ? replayAsync : replay)(buffered, source))
    }
  } finally {
    reading.end()
  }
  return replaced(result)
}

/** Like `readAhead`, for `blockdb/sync`. It cannot wait, so an async generator stays unchanged. */
export function readAheadSync<T>(result: T, transaction: Transaction<'sync'>): T {
  const reading = new Reading(transaction)
  try {
    for (const source of unreadGenerators(result)) {
      if (isAsync(source)) continue
      const buffered = reading.run(() => buffer(source))
      checkFinishedSync(buffered.items)
      checkQueriesRead(buffered.items, transaction.handle)
      replacements.set(source, replay(buffered, source))
    }
  } finally {
    reading.end()
  }
  return replaced(result)
}

function unreadGenerators(result: unknown): Set<any> {
  const values = Array.isArray(result) ? result : [result]
  return new Set(values.filter(value => isGenerator(value) && !replacements.has(value)))
}

function replaced(result: any): any {
  const replace = (value: any) => replacements.get(value) ?? value
  return Array.isArray(result) ? result.map(replace) : replace(result)
}

function isGenerator(value: any): boolean {
  if (typeof value?.next !== 'function') return false
  if (GENERATOR_TAGS.includes(value[Symbol.toStringTag])) return true
  // A transpiled generator is an ordinary object that has only the methods of a generator.
  const keys = Reflect.ownKeys(value)
  return keys.includes('throw') && keys.every(key => GENERATOR_KEYS.includes(key))
}

function isAsync(generator: object): boolean {
  return Symbol.asyncIterator in generator
}

function buffer(source: Iterator<unknown>): Buffered {
  const items = []
  while (items.length < ITEMS_MAX) {
    const step = source.next()
    if (step.done) return { items, end: step }
    items.push(step.value)
  }
  return { items }
}

async function bufferAsync(source: AsyncIterator<unknown>): Promise<Buffered> {
  const items = []
  while (items.length < ITEMS_MAX) {
    const step = await source.next()
    if (step.done) return { items, end: step }
    items.push(step.value)
  }
  return { items }
}

function* replay({ items, end }: Buffered, source: Generator): Generator {
  try {
    for (const item of items) refuseSent(yield item)
    return end ? end.value : yield* source
  } finally {
    source.return?.(undefined)
  }
}

async function* replayAsync({ items, end }: Buffered, source: AsyncGenerator): AsyncGenerator {
  try {
    for (const item of items) refuseSent(yield item)
    return end ? end.value : yield* source
  } finally {
    await source.return?.(undefined)
  }
}

function refuseSent(value: unknown): void {
  if (value === undefined) return
  throw invalid(
    'the generator cannot receive a value, because its transaction has read it before the commit; ' +
      'return it in an object, which leaves it unread',
  )
}
