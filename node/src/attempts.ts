// Runs short reads of data in memory on the event loop, because passing them to a thread and back would take several times
// as long. Awaiting such a read lets no timer or socket run, so each turn of the loop has limits:
//
// 1. Its first reads return their results at once.
// 2. Further ones run too, but their callers get the results in the next turn.
// 3. The rest of a large burst runs on other threads.

import { performance } from 'node:perf_hooks'
import { scheduler } from 'node:timers/promises'
import { returned } from './line.js'
import type { Handle } from './native.js'
import type { Reader } from './reader.js'
import type { Written } from './writer.js'

/** How long after the first read of a turn results are returned at once. */
const AT_ONCE_MS_MAX = 2
/** How long the other reads of a turn may take: those whose results wait, and those that turn out to need a thread. */
const OTHERS_MS_MAX = 2

/** A turn of the event loop in which reads have run. */
interface Turn {
  begunMs: number
  ended: Promise<void>
}

let turn: Turn | undefined
let othersMs = 0

function beginTurn(begunMs: number): Turn {
  // Unlike `setImmediate`, this is not replaced by the fake timers of test runners, with which results would never arrive.
  const ended = scheduler.yield().then(() => {
    turn = undefined
    othersMs = 0
  })
  return { begunMs, ended }
}

/** Runs a call on this thread. Returns `null` if it needs another one. With `inNextTurn`, its result always waits. */
export function attempt(
  handle: Handle,
  { bytes, length }: Written,
  inNextTurn = false,
): Reader | Handle | Promise<Buffer | Handle> | null {
  if (othersMs >= OTHERS_MS_MAX) return null
  const nowMs = performance.now()
  const answer = handle.attempt(bytes, length)
  const isLate = inNextTurn || (turn !== undefined && nowMs - turn.begunMs >= AT_ONCE_MS_MAX)
  if (isLate || answer === null) othersMs += performance.now() - nowMs
  // Each read of a server ends here. Waiting for the end of its turn would cost the loop another system call.
  if (answer === null && othersMs < OTHERS_MS_MAX) return null
  turn ??= beginTurn(nowMs)
  if (answer === null) return null
  if (!isLate) return returned(answer, bytes)
  // The next request overwrites `bytes`.
  const kept = typeof answer === 'number' ? Buffer.from(bytes.subarray(0, answer)) : answer
  return turn.ended.then(() => kept)
}
