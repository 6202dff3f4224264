// Prepares the three-way merge that the engine makes for a write (`core/src/api/changes/model.rs`). A read can lose something:
// a model hides and converts fields, and the float 12.0 becomes the number 12. So only the caller's change is applied to the
// stored document.

import { types } from 'node:util'
import { returned, written } from './line.js'
import { root } from './native.js'
import { copyOf, hasFields } from './parts.js'
import type { Reader } from './reader.js'
import { Timestamp } from './timestamp.js'
import { Encoded } from './writer.js'

/** A stored document, and the form in which the caller has got it. The caller cannot change either. */
export interface Origin {
  stored: unknown
  before: unknown
}

/** Copies both forms of a document. Returns `undefined` if the read has lost nothing, so that a write needs no merge. */
export function originOf(stored: unknown, read: unknown): Origin | undefined {
  return isReadFully(stored, read) ? undefined : { stored: copyOf(stored), before: copyOf(read) }
}

/** Whether `read` has each value of `stored` in the same form. */
export function isReadFully(stored: unknown, read: unknown): boolean {
  if (stored === read) return true
  if (Array.isArray(stored)) {
    if (!Array.isArray(read) || stored.length !== read.length) return false
    return stored.every((item, position) => isReadFully(item, read[position]))
  }
  if (hasFields(stored) && hasFields(read)) {
    for (const name in stored) if (!isReadFully(stored[name], read[name])) return false
    return true
  }
  if (stored instanceof Timestamp && read instanceof Timestamp) {
    return stored.getTime() === read.getTime() && stored.microsBeyondMs === read.microsBeyondMs
  }
  return types.isUint8Array(stored) && types.isUint8Array(read) && !Buffer.compare(stored, read)
}

/** Returns the fields and items of `parsed` with the values of `given`. A merge then counts each conversion as a change. */
export function unconverted(given: any, parsed: unknown): unknown {
  if (Array.isArray(given) && Array.isArray(parsed)) {
    return parsed.map((item, position) => unconverted(given[position], item))
  }
  if (!hasFields(given) || !hasFields(parsed)) return given === undefined ? parsed : given
  const fields = Object.entries(parsed)
  return Object.fromEntries(fields.map(([name, it]) => [name, unconverted(given[name], it)]))
}

/** Returns the arguments that describe a change to the engine. */
export function changeArguments({ stored, before }: Origin, after: unknown): Encoded[] {
  return [stored, before, after].map(document => new Encoded(document))
}

/** Returns the stored document with the caller's change. Throws if it is not known which item of a list is which. */
export function merged(origin: Origin, after: unknown): object {
  const { bytes, length } = written('merge', null, changeArguments(origin, after))
  return (returned(root.call(bytes, length), bytes) as Reader).document()
}
