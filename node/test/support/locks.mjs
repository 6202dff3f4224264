// Waits for calls that wait for a lock, and ends them.
//
// Tests need no clock to show that such a call ends early. A transaction expires after 30 seconds, which is also how
// long a call waits for a lock. So if the holder of the lock began before the call and can still commit after it, the
// call has not waited for its whole time.

import assert from 'node:assert/strict'
import { NEVER_MS, waitUntil } from './waiting.mjs'

/** Waits until exactly `count` calls wait for a lock. */
export function waitForLockWaiters(db, count = 1) {
  const hasWaiters = async () => (await db.stats()).waitingForLocks === count
  return waitUntil(`${count} calls wait for a lock`, hasWaiters)
}

/** Runs `call` with a signal, aborts it when it waits for a lock, and waits for its rejection. */
export async function abortWhenWaiting(db, call) {
  const controller = new AbortController()
  const aborted = { name: 'AbortError', code: 'ABORT_ERR', cause: 'enough' }
  const rejected = assert.rejects(call({ signal: controller.signal }), aborted)
  await waitForLockWaiters(db)
  controller.abort('enough')
  await rejected
}

/**
 * Runs `call` with a timeout, fires its timer when it waits for a lock, and waits for its rejection. A short timeout
 * could pass before the call has begun.
 */
export async function timeOutWhenWaiting(t, db, call) {
  const { mock: timers } = t.mock.method(globalThis, 'setTimeout')
  const timedOut = error => error.code === 'timeout' && error.retryable !== error.outcomeUnknown
  const rejected = assert.rejects(call({ timeoutMs: NEVER_MS }), timedOut)
  await waitForLockWaiters(db)
  const [fire] = timers.calls.map(it => it.arguments).find(([, ms]) => ms === NEVER_MS)
  timers.restore()
  fire()
  await rejected
}
