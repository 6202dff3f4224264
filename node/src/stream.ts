// Takes the items of a bulk insert from an asynchronous source, which can be quiet for any time.

import { AbortError } from './errors.js'
import { type Pieces, WAIT_MS_MAX } from './import.js'

/** The longest interval at which a quiet insert finds out whether it has failed. */
const LOOK_MS_MAX = 4000

/** The calls of a running insert. They fail if it has ended with an error. */
export interface Insert {
  /** Sends the items that were added. */
  push(): Promise<unknown>
  /** Sends them, and lets the engine commit them. */
  pause(): Promise<void>
  signal: AbortSignal | undefined
}

/** Adds all items to `pieces`. An error of the insert, or its signal, ends this also while the source is quiet. */
export function takeSlowly(
  source: AsyncIterable<unknown>,
  pieces: Pieces,
  { push, pause, signal }: Insert,
): Promise<void> {
  return new Promise((resolve, reject) => {
    let timer: NodeJS.Timeout | undefined
    let pausing: Promise<void> | undefined
    let isEnded = false
    const end = (settle: () => void) => {
      isEnded = true
      clearTimeout(timer)
      signal?.removeEventListener('abort', abort)
      settle()
    }
    const fail = (error: unknown) => end(() => reject(error))
    const abort = () => fail(new AbortError(signal as AbortSignal))
    const pauseAfter = (ms: number) => {
      const again = () => {
        // The engine rejects an item after the call that sent it. Only a later call returns that error.
        if (!isEnded) timer = pauseAfter(Math.min(2 * ms, LOOK_MS_MAX)).unref()
      }
      return setTimeout(() => (pausing = pause().then(again, fail)), ms)
    }
    const stopTimer = () => {
      clearTimeout(timer)
      timer = pausing = undefined
    }
    const take = async () => {
      for await (const item of source) {
        if (pausing !== undefined) await pausing.then(stopTimer)
        if (isEnded) return
        if (pieces.add(item)) {
          stopTimer()
          await push()
        }
        if (pieces.isOver) return
        timer ??= pauseAfter(WAIT_MS_MAX)
      }
    }
    const lastPause = () => {
      clearTimeout(timer)
      return pausing
    }
    signal?.addEventListener('abort', abort, { once: true })
    take()
      .finally(lastPause)
      .then(() => end(resolve), fail)
  })
}
