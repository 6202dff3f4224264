// The stored fields that a model leaves out when it reads a document, such as those that `z.object` does not know. A read
// notes them, and a write of the record puts them back.

import { isDeepStrictEqual, types } from 'node:util'
import type { Document } from './record.js'
import { put } from './shapes.js'
import { readersOf, typesAt } from './zod.js'

/** What a model has left out of a document. */
export interface Hidden {
  root: Part
  /** All objects and arrays that the model has returned. The caller can move them, so a path does not identify them. */
  parts: Map<unknown, Part>
}

/** An object or an array at the time of the read. */
interface Part {
  parsed: object
  stored: unknown
  /** The names and values of the fields that `parsed` lacks. */
  fields: [string, unknown][]
  /** The objects and arrays in it, by their names or positions. */
  within: Map<string, Part>
}

/** Returns what `stored` has and `parsed` lacks, at all levels, or `undefined` if there is nothing. */
export function hiddenOf(stored: unknown, parsed: unknown): Hidden | undefined {
  if (!hidesFields(stored, parsed)) return undefined
  const parts = new Map<unknown, Part>()
  return { root: notePart(stored, parsed as object, parts), parts }
}

function hidesFields(stored: any, parsed: any): boolean {
  if (stored === parsed || !correspond(stored, parsed)) return false
  if (Array.isArray(stored)) return stored.some((item, index) => hidesFields(item, parsed[index]))
  for (const name in stored) {
    if (!Object.hasOwn(parsed, name) || hidesFields(stored[name], parsed[name])) return true
  }
  return false
}

/** Whether equal names or positions have the same value. They do not if the model has added or removed items. */
function correspond(stored: unknown, parsed: unknown): boolean {
  if (Array.isArray(stored)) return Array.isArray(parsed) && stored.length === parsed.length
  return hasFields(stored) && hasFields(parsed)
}

function notePart(stored: unknown, parsed: object, parts: Map<unknown, Part>): Part {
  const source = (correspond(stored, parsed) ? stored : {}) as Document
  const fields = Object.entries(source).filter(([name]) => !Object.hasOwn(parsed, name))
  const part: Part = { parsed, stored, fields, within: new Map() }
  parts.set(parsed, part)
  for (const [name, value] of Object.entries(parsed)) {
    if (hasParts(value))
      part.within.set(name, parts.get(value) ?? notePart(source[name], value, parts))
  }
  return part
}

/**
 * Returns `value` with the hidden fields, and does not change it. They stay with their object. A new object in a field
 * takes those of the object that it replaces, unless `model` reads it as another member of a union. If the model has made
 * `value`, `given` is its input, which has the caller's objects.
 */
export function restored(
  value: unknown,
  hidden: Hidden | undefined,
  model?: object,
  given: unknown = value,
): unknown {
  if (hidden === undefined) return value
  const { root, parts } = hidden
  // The writer refuses a document that contains itself.
  const outer = new Set<unknown>()

  function restore(value: unknown, given: any, own: unknown[], replaced?: Part): unknown {
    if (!hasParts(value) || outer.has(value)) return value
    const readers = readersOf(own, given)
    const part = parts.get(given) ?? (isReadBy(replaced, own, readers) ? replaced : undefined)
    outer.add(value)
    const whole = Array.isArray(value)
      ? restoreItems(value, given, readers, part)
      : restoreFields(value, given, readers, part)
    outer.delete(value)
    return whole
  }

  function restoreFields(value: Document, given: any, readers: unknown[], part?: Part): Document {
    const changes = part?.fields.filter(([name]) => !Object.hasOwn(value, name)) ?? []
    for (const [name, field] of Object.entries(value)) {
      const whole = restore(field, given?.[name], typesAt(readers, name), part?.within.get(name))
      if (!Object.is(whole, field)) changes.push([name, whole])
    }
    if (changes.length === 0) return value
    const copy = { ...value }
    for (const [name, field] of changes) put(copy, name, field)
    return copy
  }

  /** A new item replaces none, unless it is an equal copy of one that has left the array. */
  function restoreItems(
    items: unknown[],
    given: unknown,
    readers: unknown[],
    part?: Part,
  ): unknown[] {
    const originals = Array.isArray(given) && given.length === items.length ? given : items
    const present = new Set(originals)
    const removed = [...(part?.within.values() ?? [])].filter(each => !present.has(each.parsed))
    const wholes = items.map((item, position) => {
      const original = originals[position]
      const isCopy = (each: Part) => isDeepStrictEqual(each.parsed, item)
      const index = parts.has(original) ? -1 : removed.findIndex(isCopy)
      const copied = index < 0 ? undefined : removed.splice(index, 1)[0]
      return restore(item, original, typesAt(readers, position), copied)
    })
    return wholes.every((whole, position) => Object.is(whole, items[position])) ? items : wholes
  }

  return restore(value, given, [model], root)
}

/** Whether `readers` are the members of the types `own` that read the stored value of `part`. */
function isReadBy(part: Part | undefined, own: unknown[], readers: unknown[]): boolean {
  if (part === undefined) return false
  const earlier = readersOf(own, part.stored ?? part.parsed)
  return (
    earlier.length === readers.length && earlier.every((type, index) => type === readers[index])
  )
}

/**
 * Deletes the fields that the types `own` lack from the result of a query, except those that the query names in `paths`.
 * Only a value that `isWhole` shows which member of a union it is.
 */
export function hideUnknown(
  value: unknown,
  own: unknown[],
  paths: string[],
  isWhole = false,
): void {
  if (!hasParts(value)) return
  const readers = readersOf(own, isWhole ? value : undefined)
  if (Array.isArray(value)) {
    // A path leads through an array with or without a position.
    const inItems = paths.flatMap(path => [path, path.replace(/^\d+\./, '')])
    for (const [position, item] of value.entries()) {
      hideUnknown(item, typesAt(readers, position), [...new Set(inItems)], isWhole)
    }
    return
  }
  for (const [name, field] of Object.entries(value)) {
    const known = typesAt(readers, name)
    const isNamed = paths.includes(name)
    const below = paths
      .filter(path => path.startsWith(`${name}.`))
      .map(path => path.slice(name.length + 1))
    if (known.length > 0) hideUnknown(field, known, below, isWhole || isNamed)
    else if (isNamed) continue
    else if (below.length > 0 && hasParts(field)) hideUnknown(field, known, below, isWhole)
    else delete value[name]
  }
}

function hasParts(value: unknown): value is Document | unknown[] {
  return Array.isArray(value) || hasFields(value)
}

/** Whether a value is stored as an object with fields. */
export function hasFields(value: unknown): value is Document {
  if (typeof value !== 'object' || value === null) return false
  if (Object.getPrototypeOf(value) === Object.prototype) return true
  return !Array.isArray(value) && !ArrayBuffer.isView(value) && !types.isDate(value)
}
