// The timeouts and signals of calls that consist of several requests, and the errors with which they end a request.

import { performance } from 'node:perf_hooks'
import { AbortError, BlockDBError } from './errors.js'
import type { Waiting, Write } from './line.js'

/**
 * The time that a server gets for a response, however short the timeout of a transaction or a feed is. A working server
 * reports `transaction_expired`, which is more exact than `timeout`.
 */
export const RESPONSE_MS = 500

/** Makes the error for a request that the caller no longer waits for. `sent` is set for a write that was sent. */
export type Interruption = (sent?: Write) => Error

/** The interruption by a timeout. */
export function timedOut(timeoutMs: number): Interruption {
  return sent => {
    const detail = `no answer within ${timeoutMs} ms${sent ? '; the write may be stored' : ''}`
    const more = { outcomeUnknown: sent !== undefined, retryable: sent !== 'unnamed' }
    return new BlockDBError('timeout', detail, more)
  }
}

/** The interruption by a signal of a call of the kind `write`. A named one is safe to repeat at each of its stages. */
export function aborted(signal: AbortSignal, write: Write | undefined): Interruption {
  return sent =>
    new AbortError(signal, { outcomeUnknown: sent !== undefined, retryable: write === 'named' })
}

/** Like `setTimeout`, which fires at once if the time is more than 24 days. */
export function startTimer(fire: () => void, ms: number | undefined): NodeJS.Timeout | undefined {
  return ms !== undefined && ms < 2 ** 31 ? setTimeout(fire, ms) : undefined
}

/** Returns the function that makes the options of each step of a call. All steps share the timeout. */
export function countdown(options: Waiting): () => Waiting {
  let endMs: number | undefined
  return () => {
    const { signal, timeoutMs } = options ?? {}
    if (typeof timeoutMs !== 'number') return { signal, timeoutMs } as Waiting
    const nowMs = performance.now()
    const leftMs = endMs === undefined ? timeoutMs : Math.max(Math.ceil(endMs - nowMs), 0)
    endMs ??= nowMs + timeoutMs
    return { signal, timeoutMs: leftMs } as Waiting
  }
}

/** The signal and the timeout of a call that runs a function in a transaction. They end all its requests. */
export class Limit {
  /** Set once the limit is reached. */
  interruption: Interruption | undefined
  /** Each function ends one running wait. Node would warn of more than ten listeners on the signal itself. */
  readonly waits = new Set<(interruption: Interruption) => void>()
  readonly #signal: AbortSignal | undefined
  readonly #timer: NodeJS.Timeout | undefined
  readonly #abort: () => void

  /** Starts the timeout. The caller must `release` the limit. */
  constructor(signal: AbortSignal | undefined, timeoutMs: number | undefined, write: Write) {
    this.#signal = signal
    this.#abort = () => this.#interrupt(aborted(signal as AbortSignal, write))
    this.#timer = startTimer(() => this.#interrupt(timedOut(timeoutMs as number)), timeoutMs)
    if (signal?.aborted) this.#abort()
    else signal?.addEventListener('abort', this.#abort, { once: true })
  }

  /** Returns the result of the caller's function, or rejects when the limit is reached. The function cannot be stopped. */
  race<T>(run: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.interruption !== undefined) throw this.interruption()
      const end = (interruption: Interruption) => reject(interruption())
      this.waits.add(end)
      void run()
        .then(resolve, reject)
        .finally(() => this.waits.delete(end))
    })
  }

  release(): void {
    clearTimeout(this.#timer)
    this.#signal?.removeEventListener('abort', this.#abort)
  }

  #interrupt(interruption: Interruption): void {
    this.interruption ??= interruption
    for (const end of this.waits) end(interruption)
  }
}

/** The conditions of one attempt of a transaction, which apply to all its requests. */
export class Terms {
  /** When the attempt expires. It is set only with `serverTimeoutMs`. */
  readonly #endMs: number | undefined

  /** `serverTimeoutMs` is the timeout that the caller has given to a transaction on a server. */
  constructor(
    readonly write: Write,
    readonly limit: Limit | undefined,
    readonly serverTimeoutMs: number | undefined,
  ) {
    this.#endMs = serverTimeoutMs === undefined ? undefined : performance.now() + serverTimeoutMs
  }

  /** Returns the terms of an attempt that begins now. */
  renewed(): Terms {
    return this.#endMs === undefined
      ? this
      : new Terms(this.write, this.limit, this.serverTimeoutMs)
  }

  /** How long the begin of an attempt waits for the server. */
  get beginPatienceMs(): number | undefined {
    return this.#endMs === undefined ? undefined : Math.max(this.serverTimeoutMs ?? 0, RESPONSE_MS)
  }

  /** How long a commit or a rollback waits for the server. */
  get endPatienceMs(): number | undefined {
    return this.#endMs === undefined ? undefined : Math.max(leftMs(this.#endMs), RESPONSE_MS)
  }

  /** How long a read or a write waits for the server. It can wait for a lock until the attempt expires. */
  get patienceMs(): number | undefined {
    return this.#endMs === undefined ? undefined : leftMs(this.#endMs) + RESPONSE_MS
  }
}

function leftMs(endMs: number): number {
  return Math.max(Math.ceil(endMs - performance.now()), 0)
}
