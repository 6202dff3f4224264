// Sends the requests of the asynchronous API to the native part, and ends them at their timeout or signal.

import { AsyncLocalStorage } from 'node:async_hooks'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { attempt } from './attempts.js'
import { aborted, type Interruption, startTimer, timedOut } from './limits.js'
import { contentOf, failureOf, type Request, writeOf, written } from './line.js'
import { type Handle, type Inside, native } from './native.js'
import { Reader } from './reader.js'
import type { Written } from './writer.js'

interface Call {
  /** The handle, if the call is one of `WRITES`. */
  writesTo: Handle | undefined
  resolve(answer: Buffer | Handle): void
  reject(error: Error): void
}

/** Pending calls by the id of their request. */
const calls = new Map<number, Call>()
let lastId = 0
/** The number of pending calls of each handle. */
export const pending = new WeakMap<Handle, number>()
/** An aborted call of these ends only when the engine has ended it, so that it cannot follow or lock out the caller's next call. */
const WRITES = ['insert', 'put', 'put_change', 'run', 'restore', 'repair']
/** The calls on a database that are first tried on this thread, and those in a transaction. */
const SHORT_CALLS = new Set(['get', 'get_many', 'history', 'find', 'count', 'aggregate'])
const SHORT_STEPS = new Set(['get', 'insert', 'put'])
/** How long `close` waits for started writes if none of them ends, for example because of a lock. */
const CLOSE_PATIENCE_MS = 1000

/** A call is quick if it ends within this time. A busy event loop delays responses, so it has no quick calls. */
const QUICK_MS_MAX = 1
/**
 * After this many quick calls in a row, the event loop itself waits for the response to a lone call, because another
 * thread would take longer than a near server.
 */
const QUICK_CALLS_MIN = 4
/**
 * Node delivers such a response in the same turn, so the next call follows before any timer or socket. Therefore calls
 * wait only for this time after the first wait of a turn.
 */
const WAITING_MS_PER_TURN_MAX = 1
let quickCalls = 0
let firstWaitOfTurnMs: number | undefined

/** Whether the current turn of the event loop has time left for a wait that begins at `nowMs`. */
function admitWait(nowMs: number): boolean {
  if (firstWaitOfTurnMs === undefined) {
    firstWaitOfTurnMs = nowMs
    setImmediate(() => {
      firstWaitOfTurnMs = undefined
    })
  }
  return nowMs - firstWaitOfTurnMs < WAITING_MS_PER_TURN_MAX
}

/** A timer that only keeps the process alive. It is referenced while calls are pending. */
const alive = setInterval(() => {}, 2 ** 30).unref()

const port = new native.Port((id, answer) => {
  const call = calls.get(id)
  if (call !== undefined) call.resolve(answer)
  // Nothing waits for the response any more. Releasing it rolls a transaction back, or closes a cursor.
  else if (!Buffer.isBuffer(answer)) answer.release()
})

/** The running function of a transaction. `inside` contains this transaction and those of the calling functions. */
export interface Running {
  inside: Inside
  /** The transaction in which this code has a turn; see `inTurn`. */
  hasTurnIn?: Handle
}

export const outside = native.Inside.none()

/** The function that the current code belongs to, also in code that the function has started but does not await. */
export const running = new AsyncLocalStorage<Running>()

export const inside = () => running.getStore()?.inside ?? outside

/** The timeouts of requests to which a server has not responded within their `patienceMs`. */
export const unanswered = new WeakSet<object>()

/** The parts of a request that decide how it ends early. */
type Conditions = Pick<Request, 'options' | 'write' | 'limit' | 'patienceMs'>

/** Sends a request and returns the response. `isOrdered` is true for `WRITES`. */
export function send(handle: Handle, request: Written, conditions: Conditions, isOrdered = false) {
  const { options, write, limit, patienceMs } = conditions
  const { signal, timeoutMs } = options ?? {}
  return new Promise<Buffer | Handle>((resolve, reject) => {
    if (signal?.aborted) throw aborted(signal, writeOf(options))()
    if (limit?.interruption !== undefined) throw limit.interruption()
    const id = (lastId = (lastId + 1) >>> 0)
    const begunMs = performance.now()
    const mayWait = calls.size === 0 && quickCalls >= QUICK_CALLS_MIN && admitWait(begunMs)
    handle.send(port, id, request.bytes, request.length, inside(), mayWait)
    let timer: NodeJS.Timeout | undefined
    let stopListening: (() => void) | undefined
    const settle = () => {
      quickCalls = performance.now() - begunMs < QUICK_MS_MAX ? quickCalls + 1 : 0
      calls.delete(id)
      pending.set(handle, (pending.get(handle) as number) - 1)
      if (calls.size === 0) alive.unref()
      clearTimeout(timer)
      stopListening?.()
    }
    const call: Call = {
      writesTo: isOrdered ? handle : undefined,
      resolve: answer => (settle(), resolve(answer)),
      reject: error => (settle(), port.stop(id), reject(error)),
    }
    pending.set(handle, (pending.get(handle) ?? 0) + 1)
    if (calls.size === 0) alive.ref()
    calls.set(id, call)

    // End the request at its timeout.
    if (patienceMs !== undefined && patienceMs < (timeoutMs ?? Infinity)) {
      timer = startTimer(() => {
        const error = timedOut(patienceMs)(write)
        unanswered.add(error)
        call.reject(error)
      }, patienceMs)
    } else if (timeoutMs !== undefined && timeoutMs !== null) {
      timer = startTimer(() => call.reject(timedOut(timeoutMs)(write)), timeoutMs)
    }

    // End it at its signal, and with the call that it is a part of.
    if (!signal && limit === undefined) return
    const end = (interruption: Interruption) => call.reject(interruption(write))
    const abort = () => {
      const interruption = aborted(signal as AbortSignal, writeOf(options))
      if (!isOrdered) return end(interruption)
      call.resolve = answer =>
        call.reject(interruption(hasStoredNothing(answer) ? undefined : write))
      port.stop(id)
    }
    signal?.addEventListener('abort', abort, { once: true })
    limit?.waits.add(end)
    stopListening = () => {
      signal?.removeEventListener('abort', abort)
      limit?.waits.delete(end)
    }
  })
}

/** Whether the response to a write is an error with a known outcome. */
function hasStoredNothing(answer: Buffer | Handle): boolean {
  return Buffer.isBuffer(answer) && failureOf(answer)?.outcomeUnknown === false
}

/** Waits for the writes that were started on a database, while they make progress. */
async function finishStarted(handle: Handle): Promise<void> {
  let started = [...calls].filter(([, call]) => call.writesTo === handle)
  for (let end = Infinity, count = 0; started.length > 0; await sleep(1)) {
    if (started.length !== count)
      [end, count] = [performance.now() + CLOSE_PATIENCE_MS, started.length]
    if (performance.now() > end) return
    started = started.filter(([id]) => calls.has(id))
  }
}

/** A step stays pending until the next turn of the event loop, so that a commit notices if nothing has awaited it. */
function attemptStep(handle: Handle, request: Written): Promise<Buffer | Handle> | null {
  const answer = attempt(handle, request, true) as Promise<Buffer | Handle> | null
  if (answer === null) return null
  pending.set(handle, (pending.get(handle) ?? 0) + 1)
  return answer.finally(() => pending.set(handle, (pending.get(handle) as number) - 1))
}

/** Returns the response or its promise. Decode a response that is not a promise before the next request. */
export function carryOut(asked: Request): Reader | Handle | Promise<Buffer | Handle> {
  const { handle, operation, collection, with: args, options } = asked
  if (operation === 'close' && pending.get(handle)) {
    return finishStarted(handle).then(() => send(handle, written(operation), {}))
  }
  const request = written(operation, collection, args?.())
  const isShort = (asked.isInTransaction ? SHORT_STEPS : SHORT_CALLS).has(operation)
  const mayAttempt = isShort && !options?.signal && !asked.limit?.interruption
  const answer = mayAttempt
    ? (asked.isInTransaction ? attemptStep : attempt)(handle, request)
    : null
  return answer ?? send(handle, request, asked, WRITES.includes(operation))
}

/** Returns the content of a response from another thread, or its native object. */
export const received = (answer: Buffer | Handle) =>
  Buffer.isBuffer(answer) ? contentOf(answer) : answer

/** Decodes responses after an `await`, so that the stack trace of an error includes the caller. */
export async function ask<T>(asked: Request, read: (answer: Reader) => T): Promise<T> {
  const answer = carryOut(asked)
  return read(answer instanceof Reader ? answer : contentOf((await answer) as Buffer))
}

export async function hold<T>(asked: Request, held: (handle: Handle) => T): Promise<T> {
  return holdAny(asked, handle => held(handle as Handle))
}

export async function holdAny<T>(asked: Request, held: (handle: Handle | null) => T): Promise<T> {
  const answer = received((await carryOut(asked)) as Buffer | Handle)
  return held(answer instanceof Reader ? null : answer)
}

export const itself = (handle: Handle) => handle
