// Calls the native part: the engine's own code, compiled to WebAssembly (`bindings/web`).

import { BlockDBError, invalid } from '../../src/errors.js'
import { Decoder } from './decoder.js'

/** The exports of the native part. */
interface Native {
  memory: WebAssembly.Memory
  reserve(length: number): number
  check(options: number): number
  check_answer(options: number): number
}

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
 * Throws unless `file` is bytes. `name` is its noun with an article.
 * @internal
 */
export function requireBytes(name: string, file: unknown): void {
  // `instanceof` would refuse arrays of other frames.
  if (Object.prototype.toString.call(file) !== '[object Uint8Array]') {
    throw invalid(`${name} must be a Uint8Array, found ${typeof file}`)
  }
}

/**
 * Runs a check of the native part. Returns the fields of its verdict, or throws its error.
 * @internal
 */
export function verdictOf(
  call: 'check' | 'check_answer',
  file: Uint8Array,
  options: object,
): unknown {
  const result = ask(call, file, new TextEncoder().encode(JSON.stringify(options)))
  if (typeof result !== 'string') return result
  const told = JSON.parse(result) as BlockDBError
  throw new BlockDBError(told.code, told.detail, told)
}

/** Passes a request to the native part. Returns a verdict, or the JSON text of an error. */
function ask(call: 'check' | 'check_answer', file: Uint8Array, options: Uint8Array): unknown {
  module ??= compile()
  native ??= new WebAssembly.Instance(module).exports as unknown as Native
  const { memory, reserve, [call]: check } = native
  try {
    // Both calls can replace `memory.buffer`. They return addresses as signed numbers.
    const input = reserve(options.length + file.length) >>> 0
    const request = new Uint8Array(memory.buffer, input)
    request.set(options)
    request.set(file, options.length)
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
