// `blockdb/pino`: stores the lines of the logger pino in a collection. A line becomes a document (`pino-line.ts`), waits in
// a buffer (`pino-outbox.ts`), and is written to the database (`pino-store.ts`). All of this runs in a worker thread.

import { join } from 'node:path'
import { Writable } from 'node:stream'
import { StringDecoder } from 'node:string_decoder'
import { Worker } from 'node:worker_threads'
import { Outbox } from './pino-outbox.js'
import { type Options, settingsOf, TIMEOUT_MS, warn } from './pino-store.js'
import type { Message, Start } from './pino-worker.js'

export type { Options }

/**
 * The transport, which pino loads by its name. Calls of the logger do not wait for the disk.
 *
 * ```js
 * const log = pino({ transport: { target: 'blockdb/pino', options: { db: './data' } } })
 * ```
 */
export function transport(
  options: Options,
): Writable & { flush(done?: () => void): Promise<void> } {
  const outbox = new Outbox(settingsOf(options))
  const decoder = new StringDecoder()
  const stream = new Writable({
    decodeStrings: false,
    write(chunk, _encoding, done) {
      outbox.add(decoder.write(chunk)).then(() => done(), done)
    },
    final(done) {
      outbox.end().then(() => done(), done)
    },
  })
  /** pino calls this for `log.flush(callback)`. */
  async function flush(done?: () => void): Promise<void> {
    if (stream.writable) await new Promise(resolve => stream.write('', resolve))
    await outbox.flush()
    done?.()
  }
  return Object.assign(stream, { flush })
}

export default transport

/** What pino needs of a destination. */
export interface Destination {
  readonly writable: true
  write(line: string): void
}

/**
 * A destination with which each call of the logger returns when its line is durable. It blocks the event loop meanwhile.
 * If the database is away for five seconds, lines wait in the buffer, and calls do not wait until it is back.
 *
 * ```js
 * const log = pino(durable({ db: './data' }))
 * ```
 */
export function durable(options: Options): Destination {
  const handled = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT))
  const workerData: Start = { settings: settingsOf(options), handled }
  // Without `execArgv`, the thread would load the modules of `--import`, which may create this logger again.
  const worker = new Worker(join(__dirname, 'pino-worker.js'), { workerData, execArgv: [] })
  worker.unref()
  let sent = 0

  function send(message: Message): void {
    worker.postMessage(message)
    sent = (sent + 1) | 0
    // The thread has its own timeout. This one only ends the wait for a thread that has failed.
    for (let seen; (seen = Atomics.load(handled, 0)) !== sent;) {
      if (Atomics.wait(handled, 0, seen, 3 * TIMEOUT_MS) === 'timed-out') {
        return warn('the writing thread does not answer, so a line may not be stored')
      }
    }
  }

  process.once('exit', () => send(null))
  return { writable: true, write: send }
}
