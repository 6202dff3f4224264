// `check`, as in `blockdb`. The verdict comes from the engine's own code, compiled to WebAssembly (`bindings/web`).

import { checkOptions } from '../../src/arguments.js'
import { BlockDBError, invalid } from '../../src/errors.js'
import type { Checked, CheckOptions as Requirements } from '../../src/receipt.js'
import type { Document, Record } from '../../src/record.js'
import { Timestamp } from '../../src/timestamp.js'
import { Decoder } from './decoder.js'

/** Requirements for a receipt. */
export interface CheckOptions extends Requirements {
  /** Trusted verifier keys: the text that `blockdb verifier-key` prints, with one key per line. */
  verifierKey: string
}

/** The exports of the native part. */
interface Native {
  memory: WebAssembly.Memory
  reserve(length: number): number
  check(options: number): number
}

/** The fields of a verdict, in the order in which `bindings/web/src/call.rs` writes them. */
type Verdict<D> = [
  origin: string,
  collection: string,
  size: number,
  witnesses: number,
  bodyMatches: boolean,
  cose: Checked['cose'],
  block: number | null,
  since: Checked['since'] | null,
  replaces: string | null,
  key: string,
  seq: number,
  revision: number,
  micros: number | bigint,
  schema: number | null,
  transaction: string | null,
  actor: string | null,
  document: D,
]

/** Memory that is kept for the next check. WebAssembly never returns memory, so more is released with the instance. */
const MEMORY_KEPT_BYTES = 16 << 20

let compile: () => WebAssembly.Module
let module: WebAssembly.Module | undefined
let native: Native | undefined

/**
 * Sets where the module comes from. It is loaded by the first check.
 * @internal
 */
export function loadWith(source: () => WebAssembly.Module): void {
  compile = source
}

/**
 * Checks a receipt offline against a trusted key, without a database or a network. It takes less than a millisecond and
 * returns its result directly. An invalid receipt throws `integrity_violation` with the reason.
 *
 * ```js
 * const { collection, record, bodyMatches } = check(receipt, { verifierKey })
 * ```
 */
export function check<D extends object = Document>(
  receipt: Uint8Array,
  options: CheckOptions,
): Checked<D> {
  // `instanceof` would refuse arrays of other frames.
  if (Object.prototype.toString.call(receipt) !== '[object Uint8Array]') {
    throw invalid(`a receipt must be a Uint8Array, found ${typeof receipt}`)
  }
  if (options === undefined) throw invalid('check needs options with a verifierKey')
  checkOptions(options, 'verifierKey', 'since', 'origin', 'key', 'witnesses')
  const answer = ask(new TextEncoder().encode(JSON.stringify(options)), receipt)
  if (typeof answer === 'string') {
    const told = JSON.parse(answer) as BlockDBError
    throw new BlockDBError(told.code, told.detail, told)
  }
  return checked(answer as Verdict<D>)
}

/** Passes a request to the native part. Returns its answer: a verdict, or the JSON text of an error. */
function ask(options: Uint8Array, receipt: Uint8Array): unknown {
  module ??= compile()
  native ??= new WebAssembly.Instance(module).exports as unknown as Native
  const { memory, reserve, check } = native
  try {
    // Both calls can replace `memory.buffer`. They return addresses as signed numbers.
    const input = reserve(options.length + receipt.length) >>> 0
    const request = new Uint8Array(memory.buffer, input)
    request.set(options)
    request.set(receipt, options.length)
    const output = check(options.length) >>> 0
    return new Decoder(new Uint8Array(memory.buffer, output)).value()
  } catch (error) {
    // After a failure, the state of the instance is unknown.
    native = undefined
    throw new BlockDBError('internal', `the verifier failed: ${error}`)
  } finally {
    if (memory.buffer.byteLength > MEMORY_KEPT_BYTES) native = undefined
  }
}

function checked<D extends object>(verdict: Verdict<D>): Checked<D> {
  const [origin, collection, size, witnesses, bodyMatches, cose, block, since, ...rest] = verdict
  const [replaces, key, seq, revision, micros, schema, transaction, actor, document] = rest
  const record: Record<D> = {
    collection,
    key,
    seq,
    revision,
    timestamp: Timestamp.fromMicros(micros),
    ...(schema !== null && { schema }),
    ...(transaction !== null && { transaction }),
    ...(actor !== null && { actor }),
    document,
  }
  return {
    origin,
    collection,
    record,
    size,
    witnesses,
    bodyMatches,
    cose,
    ...(block !== null && { block }),
    ...(since !== null && { since }),
    ...(replaces !== null && { replaces }),
  }
}
