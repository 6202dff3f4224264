// Keeps the stored values of the fields that the function of `update` has not changed. A read can lose a part of them: a
// model converts values, a `Date` has no microseconds, and the float 12.0 becomes the number 12.

import { isDeepStrictEqual, types } from 'node:util'
import { asStored, type Model } from './models.js'
import { hasFields, hasParts, pairItems } from './pairing.js'
import type { Document } from './record.js'
import { RecordMark } from './records.js'
import { Timestamp } from './timestamp.js'

/** A value that the function gets, as it was before the function ran. */
interface Origin {
  stored: unknown
  /** The value's `fingerprint`. */
  text: string
  /** Its fields or items. It is missing if the stored value has no such parts. */
  within?: Map<string, Origin>
}

/** The origins of objects, arrays and times. The function can move them, so a path does not identify them. */
type Origins = Map<unknown, Origin>

/**
 * Notes the document `read` before the function changes it. `stored` is the exact one. The returned function puts the
 * unchanged values into `document`, which the model has made of the function's result `given`.
 */
export function keepingUnchanged(
  model: Model<object, unknown> | undefined,
  stored: object,
  read: object,
): (document: unknown, given: unknown) => unknown {
  const origins: Origins = new Map()
  const root = note(stored, read, origins)
  return (document, given) => {
    if (RecordMark.isOn(given)) return document
    // This refuses a document that contains itself.
    const plain = asStored(document)
    const kept = keep(document, given, root, origins) as Document
    if (model === undefined || isDeepStrictEqual(asStored(kept), plain)) return kept
    return readableAs(model, kept, document as Document)
  }
}

function note(stored: any, read: unknown, origins: Origins): Origin {
  const origin: Origin = { stored, text: fingerprint(read) }
  if (origins.has(read)) return origin
  if (types.isDate(read) && types.isDate(stored)) origins.set(read, origin)
  let parts: [name: string, stored: unknown, read: unknown][]
  if (Array.isArray(read) && Array.isArray(stored)) {
    const sources = storedItems(stored, read)
    parts = read.map((item, position) => [String(position), sources[position], item])
  } else if (hasFields(read) && hasFields(stored)) {
    // The write can add hidden fields, with the values that a read without a model has.
    parts = Object.entries(stored).map(([name, field]) => [
      name,
      field,
      Object.hasOwn(read, name) ? read[name] : field,
    ])
  } else {
    return origin
  }
  origins.set(read, origin)
  origin.within = new Map(parts.map(([name, own, part]) => [name, note(own, part, origins)]))
  return origin
}

/** Returns the stored item of each item that a model has read. It can sort and filter them. */
function storedItems(stored: unknown[], read: unknown[]): unknown[] {
  if (read.some(hasParts)) return pairItems(stored, read).sources
  return stored.length === read.length ? stored : []
}

/** Returns `value` with the stored values of its unchanged parts. `replaced` was in its place. */
function keep(value: any, given: any, replaced: Origin | undefined, origins: Origins): unknown {
  const origin = origins.get(given) ?? replaced
  const isExact = value instanceof Timestamp && types.isDate(origin?.stored)
  const isWhole = origin?.within === undefined || (Array.isArray(value) && !value.some(hasParts))
  if (isWhole && !isExact && origin?.stored !== undefined && origin.text === fingerprint(value)) {
    return origin.stored
  }
  if (Array.isArray(value)) {
    const sources =
      Array.isArray(given) && value.some(hasParts) ? pairItems(given, value).sources : value
    const items = value.map((item, position) => sources[position] ?? item)
    const earlier = earlierItems(items, Array.isArray(origin?.stored) ? origin : undefined, origins)
    return value.map((item, position) => keep(item, items[position], earlier[position], origins))
  }
  if (!hasFields(value) || types.isAnyArrayBuffer(value)) return value
  const within = Array.isArray(origin?.stored) ? undefined : origin?.within
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [
      name,
      keep(field, given?.[name], within?.get(name), origins),
    ]),
  )
}

/** Returns the origin of each item: the same object, or else an equal item of `array`, or else the one at its position. */
function earlierItems(
  items: unknown[],
  array: Origin | undefined,
  origins: Origins,
): (Origin | undefined)[] {
  const earlier = [...(array?.within?.values() ?? [])]
  const same = items.map(item => origins.get(item))
  const taken = new Set(same)
  const byText = new Map<string, Origin[]>()
  for (const origin of earlier.filter(each => !taken.has(each)).reverse()) {
    const equal = byText.get(origin.text) ?? []
    equal.push(origin)
    byText.set(origin.text, equal)
  }
  const found = items.map(
    (item, position) => same[position] ?? byText.get(fingerprint(item))?.pop(),
  )
  for (const origin of found) taken.add(origin)
  return found.map(
    (origin, position) => origin ?? (taken.has(earlier[position]) ? undefined : earlier[position]),
  )
}

/**
 * Returns `kept` without the stored values that would let the model read something else than `document`. For example, a
 * model can convert an amount by the unit in another field.
 */
function readableAs(model: Model<object, unknown>, kept: Document, document: Document): Document {
  const reread = (candidate: Document) => asStored(model.parse(asStored(candidate)))
  const expected = reread(document)
  const isSame = (candidate: Document) => {
    try {
      return isDeepStrictEqual(reread(candidate), expected)
    } catch {
      return false
    }
  }
  if (isSame(kept)) return kept
  let accepted = document
  for (const [name, field] of Object.entries(kept)) {
    const candidate = { ...accepted, [name]: field }
    if (isSame(candidate)) accepted = candidate
  }
  return accepted
}

/** Returns a text that equal values share. Times count by their milliseconds, because a copy has no more. */
function fingerprint(value: unknown, outer = new Set<unknown>()): string {
  if (typeof value === 'string') return JSON.stringify(value)
  if (types.isDate(value)) return `time ${value.getTime()}`
  if (types.isUint8Array(value)) return `bytes ${Buffer.from(value).toString('base64')}`
  if (types.isAnyArrayBuffer(value)) return fingerprint(new Uint8Array(value))
  if (!hasParts(value)) return typeof value === 'bigint' ? `bigint ${value}` : String(value)
  if (outer.has(value)) return 'cycle'
  outer.add(value)
  const parts = Object.entries(value)
    .filter(([, part]) => part !== undefined)
    .map(([name, part]) => `${JSON.stringify(name)}:${fingerprint(part, outer)}`)
  outer.delete(value)
  return Array.isArray(value) ? `[${parts}]` : `{${parts.sort()}}`
}
