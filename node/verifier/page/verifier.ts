// Runs the verifier that the page contains as compressed WebAssembly.

import { Decoder } from '../src/decoder.js'
import { byId } from './elements.js'
import type { Asked, Report } from './report.js'

interface Native {
  memory: WebAssembly.Memory
  reserve(length: number): number
  report(keys: number, pages: number, asked: number, nowMs: number): number
}

let module: Promise<WebAssembly.Module> | undefined

async function compile(): Promise<WebAssembly.Module> {
  const packed = Uint8Array.from(atob(byId('verifier').textContent), it => it.charCodeAt(0))
  const unpacked = new Blob([packed]).stream().pipeThrough(new DecompressionStream('gzip'))
  return WebAssembly.compile(await new Response(unpacked).arrayBuffer())
}

/** Checks `file` with the user's `keys`. Both are the bytes of a file, and can be empty. `known` has the hashes of pages. */
export async function examine(
  keys: Uint8Array,
  file: Uint8Array,
  known = '',
  asked: Asked = {},
): Promise<Report> {
  const pages = new TextEncoder().encode(known)
  const wishes = new TextEncoder().encode(JSON.stringify(asked))
  module ??= compile()
  // Each check has an instance of its own, so that no file can influence the next check.
  const instance = await WebAssembly.instantiate(await module)
  const { memory, reserve, report } = instance.exports as unknown as Native
  // Both calls can replace `memory.buffer`. They return addresses as signed numbers.
  const input = reserve(keys.length + pages.length + wishes.length + file.length) >>> 0
  const request = new Uint8Array(memory.buffer, input)
  request.set(keys)
  request.set(pages, keys.length)
  request.set(wishes, keys.length + pages.length)
  request.set(file, keys.length + pages.length + wishes.length)
  const output = report(keys.length, pages.length, wishes.length, Date.now()) >>> 0
  return JSON.parse(new Decoder(new Uint8Array(memory.buffer, output)).value() as string) as Report
}
