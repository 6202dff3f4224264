// The feed that `watch` returns in the asynchronous API.

import { AbortError, type BlockDBError } from './errors.js'
import { CommitBuilder, type CommitOf, type FeedPlace } from './events.js'
import { countdown, RESPONSE_MS } from './limits.js'
import { contentOf, type Request, type Waiting, written } from './line.js'
import type { Handle } from './native.js'
import type { Reader } from './reader.js'
import { hold, itself, send, unanswered } from './requests.js'
import {
  feeds,
  givenCursorOf,
  isOutage,
  noEventWithin,
  readFeedPage,
  startCursorOf,
  withCursor,
} from './watching.js'

/**
 * Events as they are committed, without end. The feed ends when the loop is left, `signal` is aborted or the database
 * is closed. It starts when it is created. Everything written after `started` has resolved is included. While a server is
 * away, it waits, and emits a `FeedWarning`.
 *
 * ```js
 * const feed = events.watch()
 * await feed.started
 * for await (const { record } of feed) console.log(record?.key)
 * ```
 */
export class Feed<T> implements AsyncIterableIterator<T> {
  /** Settles when the feed has started. */
  readonly started: Promise<void>
  readonly #asked: Request
  /** The native feed. It is missing after its start has timed out, until the caller waits again. */
  #handle: Promise<Handle> | undefined
  readonly #read: (answer: Reader) => T
  readonly #timeoutMs: number | undefined
  readonly #signal: AbortSignal | undefined
  readonly #abort = () => this.#end(new AbortError(this.#signal as AbortSignal))
  /** Aborts the call that waits for the next events. */
  readonly #ending = new AbortController()
  /** Received events that were not returned yet, in reverse order. */
  #ready: T[] = []
  readonly #commits = new CommitBuilder<T>()
  #turn: Promise<unknown> = Promise.resolve()
  #failure: Error | undefined
  #cursor: string | null

  /** @internal */
  constructor(asked: Request, read: (answer: Reader) => T) {
    feeds.add(this)
    this.#read = read
    const { signal, timeoutMs } = asked.options ?? {}
    this.#timeoutMs = timeoutMs
    this.#signal = signal
    this.#asked = asked
    this.#cursor = givenCursorOf(asked)
    this.#handle = this.#start()
    this.started = this.#handle.then(() => {})
    // The error is thrown when the caller takes the next event.
    this.started.catch(() => {})
    signal?.addEventListener('abort', this.#abort, { once: true })
  }

  /**
   * The position after the last event that the feed has returned, or its start. Pass it as `after` to continue there. It
   * can be `null` until the feed has started.
   */
  get cursor(): string | null {
    return this.#cursor
  }

  /**
   * Returns the next event. With `timeoutMs`, it rejects with `timeout` if there is none in time; the feed stays
   * open.
   */
  next(): Promise<IteratorResult<T, undefined>> {
    const next = this.#turn.then(() => this.#take())
    this.#turn = next.catch(() => {})
    return next
  }

  /** Returns whole transactions and batches instead of single events. */
  commits(): AsyncIterableIterator<CommitOf<T>> {
    // A generator would end for good with a timeout.
    return {
      next: async () => {
        for (let step; !(step = await this.next()).done;) {
          const value = this.#commits.add(step.value)
          if (value) return { done: false, value }
        }
        return { done: true, value: undefined }
      },
      return: () => this.return() as Promise<IteratorReturnResult<undefined>>,
      [Symbol.asyncIterator]() {
        return this
      },
    }
  }

  /** Closes the feed. */
  async return(): Promise<IteratorResult<T, undefined>> {
    this.#end()
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#end()
  }

  async #start(): Promise<Handle> {
    const isLimited = typeof this.#timeoutMs === 'number' && !this.#asked.handle.isEmbedded()
    const patienceMs = isLimited ? Math.max(this.#timeoutMs ?? 0, RESPONSE_MS) : undefined
    const request = { ...this.#asked, options: { signal: this.#signal } as Waiting, patienceMs }
    try {
      const handle = await hold(request, itself)
      this.#cursor = startCursorOf(handle) ?? this.#cursor
      return handle
    } catch (error) {
      throw withCursor(error, this.#cursor)
    }
  }

  /** Waits until the feed has started. A timeout does not end the feed, so the next wait tries again. */
  async #opened(): Promise<Handle> {
    try {
      return await (this.#handle ??= this.#start())
    } catch (error) {
      if (unanswered.has(error as object)) this.#handle = undefined
      throw error
    }
  }

  async #take(): Promise<IteratorResult<T, undefined>> {
    const waiting = countdown({ timeoutMs: this.#timeoutMs } as Waiting)
    while (this.#ready.length === 0) {
      if (this.#failure !== undefined) throw withCursor(this.#failure, this.#cursor)
      if (this.#ending.signal.aborted) return { done: true, value: undefined }
      const handle = await this.#opened()
      let hasWarned: boolean
      try {
        const wait = written('page', null, [waiting().timeoutMs])
        const answer = await send(handle, wait, { options: { signal: this.#ending.signal } })
        const page = readFeedPage(contentOf(answer as Buffer), this.#read)
        this.#ready = page.items.reverse()
        hasWarned = page.hasWarned
        this.#cursor = page.progress ?? this.#cursor
        if (page.failure !== undefined) throw page.failure.error
      } catch (error) {
        if (this.#ending.signal.aborted) continue
        if (isOutage(error)) throw withCursor(error, this.#cursor)
        this.#end((error as BlockDBError).code === 'closed' ? undefined : (error as Error))
        continue
      }
      if (this.#ready.length === 0 && !hasWarned) {
        throw withCursor(noEventWithin(this.#timeoutMs), this.#cursor)
      }
    }
    const value = this.#ready.pop() as T
    this.#cursor = (value as FeedPlace).cursor
    return { done: false, value }
  }

  #end(failure?: Error): void {
    if (this.#ending.signal.aborted) return
    this.#failure = failure
    this.#signal?.removeEventListener('abort', this.#abort)
    this.#ending.abort()
    this.#handle?.then(
      handle => handle.release(),
      () => {},
    )
  }
}
