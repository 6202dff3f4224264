// Waiting in tests. This is the only JavaScript file of the tests that sleeps.
//
// A test that sleeps until "the other side must be ready" fails when the machine is busy, and wastes time when it is
// not. So a test names the condition that it needs, and continues as soon as the condition holds.
// `tests/support/src/wait.rs` does the same for Rust.

import { setTimeout as sleep } from 'node:timers/promises'

/**
 * How long a test waits for something that must happen. The limit only ends a test that hangs, so no test may pass or
 * fail because of its exact value.
 */
export const TIMEOUT_MS = 120_000

/** A timeout for calls that must end for another reason. It is much longer than `TIMEOUT_MS`. */
export const NEVER_MS = 3_600_000

// The pause between two attempts doubles from the first of these values to the second.
const PAUSE_MS_MIN = 1
const PAUSE_MS_MAX = 50

/**
 * Waits until `condition` returns or resolves to a truthy value, and returns it. Rejects after `TIMEOUT_MS`.
 * `what` describes the condition, such as "the writer waits for the lock".
 */
export async function waitUntil(what, condition) {
  const deadline = performance.now() + TIMEOUT_MS
  for (let pause = PAUSE_MS_MIN; ; pause = Math.min(pause * 2, PAUSE_MS_MAX)) {
    // The clock is read first, so that one more attempt follows a long pause of the machine.
    const isLast = performance.now() >= deadline
    const found = await condition()
    if (found) return found
    if (isLast) throw new Error(`waited ${TIMEOUT_MS} ms in vain until ${what}`)
    await sleep(pause)
  }
}

/**
 * Lets `ms` milliseconds pass, where time itself is the input of a test: a record expires, a mock responds late, or a
 * call is aborted at a random moment.
 *
 * The test must also pass if this takes a minute longer, and if no other thread or process runs in the meantime. If it
 * needs something to have happened, it must use `waitUntil`.
 */
export const letTimePass = ms => sleep(ms)

/** Like `letTimePass`, but blocks the thread. */
export function letTimePassBlocking(ms) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
}
