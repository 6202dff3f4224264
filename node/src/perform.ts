// Operations that the engine executes by their name. `core/src/api/operation` describes their arguments and answers.

import { readInfo } from './info.js'
import type { Options, Request } from './line.js'
import type { Handle } from './native.js'
import type { Reader } from './reader.js'
import type { Argument } from './writer.js'

/** The arguments of an operation by their names in the engine. Those that are `undefined` or `null` get their defaults. */
export type Named = { [name: string]: Exclude<Argument, Uint8Array> }

/** The operations that store nothing. If the caller stops waiting for any other one, its outcome is unknown. */
const READS = new Set([
  'collection.block',
  'collection.describe',
  'collection.due',
  'collection.holds',
  'collection.indexes',
  'collection.stats',
  'database.encryption',
  'database.erasures',
  'database.export_subject',
  'database.stats',
  'database.verifier_key',
])

/** Returns the request for an operation that the engine executes by its name, such as `collection.due`. */
export function performing(
  handle: Handle,
  path: string,
  args?: () => Named,
  options?: Options,
): Request {
  const all = () => [path, ...Object.entries(args?.() ?? {}).flat()]
  const write = READS.has(path) ? undefined : 'unnamed'
  return { handle, operation: 'perform', with: all, options, write }
}

/** Decodes an answer, or only its part `field`. Returns `undefined` if the operation has no result. */
export function readAnswer<T>(answer: Reader, field?: string): T {
  const whole = readInfo<{ [name: string]: unknown } | null>(answer) ?? undefined
  return (field === undefined ? whole : whole?.[field]) as T
}
