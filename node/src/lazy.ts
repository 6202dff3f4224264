// Reads the generators that the function of a transaction has returned, alone or in an array, if they can use the
// transaction. Their writes belong in the commit, so they are read before it.
//
// All other iterators stay unchanged. Reading one ahead could block, run its effects too early, or overwrite an item that it
// reuses.

import { invalid } from './errors.js'
import { escapeFrom } from './escape.js'
import { checkFinished, checkFinishedSync, checkQueriesRead, writeCounts } from './functions.js'
import type { Handle } from './native.js'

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

/** Whether the result of `body` has a generator that can use its transaction. */
export function mustReadAhead(result: unknown, body: Function): boolean {
  // An awaited helper can return the generator. In an array, its result is usually next to an unrelated one.
  if (Array.isArray(result)) return result.some(isGenerator) && escapeFrom(body) === 'possible'
  return isGenerator(result) && escapeFrom(body) !== 'none'
}

/** Returns the result with its generators read. */
export async function readAhead<T>(result: T, transaction: Handle): Promise<T> {
  const replacements = new Map<unknown, unknown>()
  for (const source of generatorsIn(result)) {
    const writeCount = writeCounts.get(transaction)
    const buffered = isAsync(source) ? await bufferAsync(source) : buffer(source)
    await checkFinished(buffered.items)
    checkNoWorkLeft(buffered, transaction, writeCount)
    replacements.set(source, (isAsync(source) ? replayAsync : replay)(buffered, source))
  }
  return replaced(result, replacements)
}

/** Like `readAhead`, for `blockdb/sync`. */
export function readAheadSync<T>(result: T, transaction: Handle): T {
  const replacements = new Map<unknown, unknown>()
  for (const source of generatorsIn(result)) {
    if (isAsync(source)) throw refusal('is async', "remove async, or import from 'blockdb'")
    const writeCount = writeCounts.get(transaction)
    const buffered = buffer(source)
    checkFinishedSync(buffered.items)
    checkNoWorkLeft(buffered, transaction, writeCount)
    replacements.set(source, replay(buffered, source))
  }
  return replaced(result, replacements)
}

/** Refuses to commit only a part of a generator's writes. */
function checkNoWorkLeft(
  { items, end }: Buffered,
  transaction: Handle,
  earlierWriteCount: number | undefined,
): void {
  if (end === undefined && writeCounts.get(transaction) !== earlierWriteCount) {
    throw refusal('writes, and has more than 10,000 items', 'return an array')
  }
  if (items.flat().some(isGenerator)) throw refusal('yields generators', 'yield arrays')
  checkQueriesRead(items, transaction)
}

function refusal(reason: string, advice: string): Error {
  return invalid(
    `the function returned a generator that ${reason}, so it may use the transaction after the ` +
      `commit, and nothing was committed; ${advice}`,
  )
}

function generatorsIn(result: unknown): Set<any> {
  return new Set((Array.isArray(result) ? result : [result]).filter(isGenerator))
}

function replaced(result: any, replacements: Map<unknown, unknown>): any {
  const replace = (value: unknown) => replacements.get(value) ?? value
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
  while (items.length <= ITEMS_MAX) {
    const step = source.next()
    if (step.done) return { items, end: step }
    items.push(step.value)
  }
  return { items }
}

async function bufferAsync(source: AsyncIterator<unknown>): Promise<Buffered> {
  const items = []
  while (items.length <= ITEMS_MAX) {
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
