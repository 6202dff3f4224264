// The bounded buffer of the transport, and the loop that writes it to the database.

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { BlockDBError } from './errors.js'
import { documentOf, type Fields, sizeOf } from './pino-line.js'
import {
  isServer,
  type Keyed,
  notice,
  type Settings,
  Store,
  TIMEOUT_MS,
  warn,
} from './pino-store.js'

/** A batch ends with the line that reaches this size. While writes succeed, the source waits beyond it. */
const BATCH_SIZE = 1 << 20
/** The pause after a failure that can pass by itself. */
const RETRY_MS = 250
/** The pause doubles up to this after other failures. A server records each refused token. */
const REFUSED_RETRY_MS_MAX = 30_000

/** Lines that share a write. */
class Batch {
  readonly lines: Keyed[] = []
  size = 0
  finish = () => {}
  readonly written = new Promise<void>(resolve => (this.finish = resolve))
}

export class Outbox {
  readonly #store: Store
  readonly #sizeMax: number
  /** The batches that wait for their write. */
  readonly #batches: Batch[] = []
  /** Resolves when the newest batch is written. */
  #newest: Promise<void> | undefined
  readonly #keys = new Keys()
  /** The beginning of a line whose end has not arrived. */
  #rest = ''
  /** The size of the lines that are not yet stored. */
  #size = 0
  /** The number of these lines, and of dropped ones that are not yet reported. */
  #unstored = 0
  #dropped: { lines: number; since: unknown; until: unknown } | undefined
  /** The loop that writes, while it runs. */
  #writing: Promise<void> | undefined
  /** The code of the error, while writes fail. */
  #failure: string | undefined
  /** Whether a caller has waited in vain, and nothing was stored since then. */
  #isStalled = false

  constructor(settings: Settings) {
    this.#store = new Store(settings)
    this.#sizeMax = settings.bufferMb * 2 ** 20
  }

  /** Adds a piece of pino's output. Waits if the database works, but is slower than the source. */
  async add(text: string): Promise<void> {
    const lines = text.split('\n')
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop() as string
    for (const line of lines) {
      const isAhead = this.#size > Math.min(BATCH_SIZE, this.#sizeMax)
      if (isAhead && this.#failure === undefined) await this.flush()
      this.#take(line)
    }
  }

  /** Waits until the lines that were added so far are written. Returns at once if an earlier call has waited in vain. */
  async flush(): Promise<void> {
    if (this.#isStalled || (await endsInTime(this.#newest))) return
    this.#isStalled = true
    warn(`lines were not stored within ${TIMEOUT_MS / 1000} s; calls do not wait until they are`)
  }

  /** Writes the buffer at the end of the process, and closes the database. */
  async end(): Promise<void> {
    this.#take(this.#rest)
    this.#rest = ''
    if (await endsInTime(this.#writing)) await this.#store.close()
    else warn(`the process ends, and ${this.#unstored} lines are not stored`)
  }

  #take(line: string): void {
    if (line.trim() === '') return
    const document = documentOf(line)
    if (this.#size > this.#sizeMax) this.#drop(document)
    else this.#queue(document)
    this.#unstored++
    this.#writing ??= this.#run()
  }

  #queue(document: Fields): void {
    let batch = this.#batches.at(-1)
    if (batch === undefined || batch.size >= BATCH_SIZE) {
      this.#batches.push((batch = new Batch()))
      this.#newest = batch.written
    }
    const size = sizeOf(document)
    batch.lines.push([this.#keys.next(), document])
    batch.size += size
    this.#size += size
  }

  #drop({ time }: Fields): void {
    if (this.#dropped === undefined) {
      warn('the buffer is full, so new lines are dropped and counted; see bufferMb')
    }
    const { lines = 0, since = time } = this.#dropped ?? {}
    this.#dropped = { lines: lines + 1, since, until: time }
  }

  async #run(): Promise<void> {
    // The lines that arrived together share a write.
    await Promise.resolve()
    while (this.#batches.length > 0 || this.#dropped !== undefined) {
      const batch = this.#batches.shift()
      if (batch !== undefined) {
        await this.#write(batch.lines)
        this.#size -= batch.size
        this.#unstored -= batch.lines.length
        batch.finish()
      }
      const dropped = this.#dropped
      if (dropped !== undefined) {
        this.#dropped = undefined
        const msg = `${dropped.lines} lines were dropped, because the buffer was full`
        await this.#write([[this.#keys.next(), notice(dropped.since, msg, { dropped })]])
        this.#unstored -= dropped.lines
      }
    }
    this.#writing = undefined
  }

  /** Repeats the write until it succeeds. Each new kind of failure is printed once. */
  async #write(lines: Keyed[]): Promise<void> {
    const name = `'${this.#store.settings.collection}'`
    for (let pauseMs = RETRY_MS; ; await sleep(pauseMs)) {
      try {
        await this.#store.write(lines, this.#failure !== undefined)
        break
      } catch (error) {
        const { code = 'error', message } = error as BlockDBError
        if (code !== this.#failure) {
          warn(`cannot write to ${name}, so lines wait in the buffer: ${message}`)
        }
        this.#failure = code
        const canPass = error instanceof BlockDBError && error.retryable
        pauseMs = canPass ? RETRY_MS : Math.min(2 * pauseMs, REFUSED_RETRY_MS_MAX)
        // Opening again replaces a dead connection, reads the file of the token, and recovers from a failed disk.
        if (!canPass || isServer(this.#store.settings.db)) await this.#store.close()
      }
    }
    if (this.#failure !== undefined) warn(`writing to ${name} works again`)
    this.#failure = undefined
    this.#isStalled = false
  }
}

function endsInTime(work: Promise<void> | undefined): Promise<boolean> {
  return new Promise(resolve => {
    const timer = setTimeout(resolve, TIMEOUT_MS, false)
    Promise.resolve(work).then(() => {
      clearTimeout(timer)
      resolve(true)
    })
  })
}

/** Makes ascending UUIDv7 keys with a counter of 12 bits (RFC 9562, section 6.2, method 1). */
class Keys {
  /** The milliseconds and the counter of the previous key. */
  #previous = 0n

  next(): string {
    const now = BigInt(Date.now()) << 12n
    this.#previous = now > this.#previous ? now : this.#previous + 1n
    const hex = this.#previous.toString(16).padStart(15, '0')
    return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-7${hex.slice(12)}${randomUUID().slice(18)}`
  }
}
