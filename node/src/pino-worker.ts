// The thread of `durable`. It writes each message, and then wakes the thread that has logged.

import { parentPort, workerData } from 'node:worker_threads'
import { Outbox } from './pino-outbox.js'
import type { Settings } from './pino-store.js'

/** `handled` has one element: the number of messages that this thread has finished. */
export interface Start {
  settings: Settings
  handled: Int32Array
}

/** Text to write, or `null` at the end of the process. */
export type Message = string | null

const { settings, handled } = workerData as Start
const outbox = new Outbox(settings)
let previous = Promise.resolve()

async function handle(message: Message): Promise<void> {
  if (message === null) {
    await outbox.end()
  } else {
    await outbox.add(message)
    await outbox.flush()
  }
  Atomics.add(handled, 0, 1)
  Atomics.notify(handled, 0)
}

parentPort?.on('message', (message: Message) => {
  previous = previous.then(() => handle(message))
})
