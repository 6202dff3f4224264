// Encodes the items of a bulk insert in chunks of up to a thousand. This never blocks the event loop for long, and
// needs one native call per chunk.

import { AbortError, BlockDBError, invalid } from './errors.js'
import { keyOf } from './arguments.js'
import { type Options, returned, written } from './line.js'
import { documentOf, type Model } from './models.js'
import type { Handle } from './native.js'
import type { Reader } from './reader.js'
import type { BulkResult } from './records.js'
import { readInfo } from './info.js'
import { Encoded, Writer, type Written } from './writer.js'

/** Maximum size of a chunk in bytes and items. Encoding it takes one or two milliseconds. */
const PIECE_BYTES = 256 << 10
const PIECE_ITEMS = 1000
/** The longest time for which an item of a slow source waits for further ones. */
export const WAIT_MS_MAX = 250

/** Throws if `items` cannot be iterated in any of these ways. */
export function checkSource(items: unknown, ...ways: symbol[]): void {
  const isSource = ways.some(way => typeof (items as any)?.[way] === 'function')
  if (!isSource) throw invalid('insertMany needs an array or another iterable of documents')
}

/**
 * Encodes chunks of items. An item that cannot be encoded, such as a `Map` or a `NaN`, or that its model refuses, is
 * replaced by one with an empty key, which the engine rejects. So only the engine counts the items and decides about
 * their batch. In its result, the error of such an item is replaced by the original one.
 */
export class Pieces {
  /** Whether no more items are needed, because one was rejected and the insert stops there. */
  isOver = false
  /** The error with which the insert has ended. */
  failure: unknown
  readonly #writer = new Writer()
  readonly #refused = new Map<number, BlockDBError>()
  readonly #skips: boolean
  readonly #batch: number | undefined
  readonly #model: Model<object, unknown> | undefined
  readonly #signal: AbortSignal | undefined
  #count = 0
  /** The number of items that the native part has got. */
  #sentCount = 0
  #inPiece = 0

  constructor(options: Options | undefined, model: Model<object, unknown> | undefined) {
    this.#skips = options?.['onError'] === 'skip'
    this.#batch = options?.['batch']
    this.#signal = options?.signal
    this.#model = model
    this.#begin()
  }

  #begin(): void {
    this.#writer.begin().put('push').put(null)
    this.#inPiece = 0
  }

  /** Adds a document, or a pair of key and document. Returns whether the chunk is full. */
  add(item: unknown): boolean {
    const start = this.#writer.length
    try {
      const [key, document] = Array.isArray(item) ? item : [undefined, item]
      this.#writer
        .put(key === undefined ? key : keyOf(key))
        .put(new Encoded(this.#parsed(document)))
    } catch (error) {
      if (!(error instanceof BlockDBError)) throw error
      this.#writer.cut(start)
      this.#writer.put('').put(new Encoded({}))
      this.#refused.set(this.#count, error)
      this.isOver = !this.#skips
    }
    this.#count++
    this.#inPiece++
    return this.#inPiece === PIECE_ITEMS || this.#writer.length >= PIECE_BYTES
  }

  /** Returns the document as its model defines it. A refusal becomes the error of this item. */
  #parsed(document: unknown): unknown {
    try {
      return documentOf(this.#model, document)
    } catch (error) {
      if (error instanceof BlockDBError) throw error
      const reason = error instanceof Error ? error.message : String(error)
      throw invalid(`the model refuses the document: ${reason}`)
    }
  }

  /**
   * Returns the items added since the last chunk. The result is valid until the next item is added. All chunks begin
   * with the same bytes, so the next one can be started immediately.
   */
  take(): Written {
    const piece = this.#writer.written
    this.#begin()
    return piece
  }

  /** Notes that the items so far are sent. The engine may store them, whatever the caller does. */
  noteSent(): void {
    this.#sentCount = this.#count
  }

  /** Whether the items so far may be committed. A batch whose size the caller has chosen is never split. */
  get mayPause(): boolean {
    return this.#batch === undefined || this.#count % this.#batch === 0
  }

  /** Decodes the result of the whole insert. */
  outcome(answer: Reader): BulkResult {
    const result = readInfo<BulkResult>(answer)
    for (const told of result.errors) {
      const own = this.#refused.get(told.index)
      if (own !== undefined) Object.assign(told, { code: own.code, detail: own.detail })
    }
    const tooLarge = [...this.#refused.values()].filter(own => own.code === 'too_large').length
    const counted = result.causes.find(({ cause }) => cause === 'invalid_argument')
    if (tooLarge > 0 && counted !== undefined) {
      // The engine has counted them as items with an empty key.
      counted.count -= tooLarge
      const known = result.causes.find(({ cause }) => cause === 'too_large')
      if (known === undefined) result.causes.push({ cause: 'too_large', count: tooLarge })
      else known.count += tooLarge
      result.causes = result.causes.filter(({ count }) => count > 0)
    }
    return result
  }

  /** Restores the original error if the insert failed because of an item that could not be encoded. */
  explain(error: unknown): unknown {
    this.failure = error
    if (!(error instanceof BlockDBError)) return error
    const own = this.#refused.get(error.stop?.item ?? -1)
    if (own === undefined) return error
    const { outcomeUnknown, inserted, unknownItems } = error
    const detail = `${own.detail}; ${error.stop?.remark}`
    this.failure = new BlockDBError(own.code, detail, { outcomeUnknown, inserted, unknownItems })
    return this.failure
  }

  /** Adds the progress of the native `insert` to the error of the caller's timeout or signal. */
  explainInterruption(error: unknown, insert: Handle): unknown {
    const { bytes, length } = written('progress')
    const answer = returned(insert.call(bytes, length), bytes) as Reader
    const unknownItems = { start: answer.value() as number, end: this.#sentCount }
    const inserted = answer.value() as number
    const outcomeUnknown = unknownItems.start < unknownItems.end
    const progress = { outcomeUnknown, inserted, unknownItems }
    this.failure = error
    if (error instanceof AbortError) {
      this.failure = new AbortError(this.#signal as AbortSignal, progress)
    } else if (error instanceof BlockDBError) {
      const unknownCount = unknownItems.end - unknownItems.start
      const detail = `${error.detail}; ${inserted} items were inserted, and ${unknownCount} more may be`
      const retryable = !outcomeUnknown && inserted === 0
      this.failure = new BlockDBError(error.code, detail, { ...progress, retryable })
    }
    return this.failure
  }
}

/** Returns the function that says, after each item of a source that blocks, whether the items so far are overdue. */
export function overdue(items: Iterable<unknown>): () => boolean {
  if (Array.isArray(items)) return () => false
  let since = performance.now()
  return () => {
    const now = performance.now()
    if (now - since < WAIT_MS_MAX) return false
    since = now
    return true
  }
}
