// The stored fields that a model leaves out when it reads a document, such as those that `z.object` does not know. A read
// notes them, and a write of the record puts them back.

import { invalid } from './errors.js'
import { hasFields, hasParts, isCopy, pairItems } from './pairing.js'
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
  /** For an item whose stored item is not certain, the paths of the unknown fields that may belong to it. */
  uncertain: string[]
  /** The objects and arrays in it, by their names or positions. */
  within: Map<string, Part>
}

/** Returns what `stored` has and `parsed` lacks, at all levels, or `undefined` if there is nothing. */
export function hiddenOf(stored: unknown, parsed: unknown): Hidden | undefined {
  if (!hidesFields(stored, parsed)) return undefined
  const parts = new Map<unknown, Part>()
  return { root: notePart(stored, parsed as object, parts), parts }
}

/** A quick test. It can also be true if the model has only moved or removed items. */
function hidesFields(stored: any, parsed: any): boolean {
  if (stored === parsed) return false
  if (Array.isArray(stored) && Array.isArray(parsed)) {
    if (stored.length !== parsed.length) return stored.some(hasParts)
    return stored.some((item, index) => hidesFields(item, parsed[index]))
  }
  if (!hasFields(stored) || !hasFields(parsed)) return false
  for (const name in stored) {
    if (!Object.hasOwn(parsed, name) || hidesFields(stored[name], parsed[name])) return true
  }
  return false
}

function notePart(stored: unknown, parsed: object, parts: Map<unknown, Part>): Part {
  const source = hasFields(stored) && hasFields(parsed) ? stored : {}
  const pairing =
    Array.isArray(stored) && Array.isArray(parsed) ? pairItems(stored, parsed) : undefined
  const fields = Object.entries(source).filter(([name]) => !Object.hasOwn(parsed, name))
  const part: Part = { parsed, stored, fields, uncertain: [], within: new Map() }
  parts.set(parsed, part)
  for (const [name, value] of Object.entries(parsed)) {
    if (!hasParts(value)) continue
    const origin = pairing === undefined ? source[name] : pairing.sources[Number(name)]
    const inner = parts.get(value) ?? notePart(origin, value, parts)
    if (pairing !== undefined && origin === undefined) inner.uncertain = pairing.dropped
    part.within.set(name, inner)
  }
  return part
}

/** Returns the paths of the unknown fields in a part, at all levels. */
function unknownIn(part: Part | undefined, seen = new Set<Part>()): string[] {
  if (part === undefined || seen.has(part)) return []
  seen.add(part)
  const below = [...part.within].flatMap(([name, inner]) =>
    unknownIn(inner, seen).map(path => (Array.isArray(part.parsed) ? path : `${name}.${path}`)),
  )
  return [...part.fields.map(([name]) => name), ...part.uncertain, ...below]
}

const AFTER_REPLACING = 'change the item in place, remove and add items in two writes'
const AFTER_PARSING = 'use a model that does not sort, filter or convert the items'

/** Refuses the write if there are `unknown` fields, whose item is not certain. */
function refuseUnknown(unknown: string[], path: string[], advice: string): void {
  if (unknown.length === 0) return
  throw invalid(
    `cannot tell to which items of "${path.join('.')}" the stored fields belong that the model lacks ` +
      `(${[...new Set(unknown)].join(', ')}); ${advice}, add the fields to the model, or put a new document`,
  )
}

/**
 * Returns `value` with the hidden fields, and does not change it. They stay with their object. A new object in a field
 * takes those of the object that it replaces, unless `model` reads it as another member of a union. If the model has made
 * `value`, `given` is its input, which has the caller's objects. Throws if it is not certain which item has them.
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
  const path: string[] = []

  function restore(value: unknown, given: any, own: unknown[], replaced?: Part): unknown {
    if (!hasParts(value) || outer.has(value)) return value
    const readers = readersOf(own, given)
    const part = parts.get(given) ?? (isReadBy(replaced, own, readers) ? replaced : undefined)
    refuseUnknown(part?.uncertain ?? [], path.slice(0, -1), AFTER_PARSING)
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
      path.push(name)
      const whole = restore(field, given?.[name], typesAt(readers, name), part?.within.get(name))
      path.pop()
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
    const inputs = Array.isArray(given) ? given : items
    const { sources, candidates } = pairItems(inputs, items)
    const uncertain = candidates.flatMap(each => unknownInValue(each))
    refuseUnknown(uncertain, path, AFTER_PARSING)
    const copied = copiedParts(items, sources, new Set(inputs), part)
    const wholes = items.map((item, position) => {
      path.push(String(position))
      const source = sources[position] ?? item
      const whole = restore(item, source, typesAt(readers, position), copied.get(position))
      path.pop()
      return whole
    })
    return wholes.every((whole, position) => Object.is(whole, items[position])) ? items : wholes
  }

  /** Like `unknownIn`, for a value of the caller, which can be a new object around those that were read. */
  function unknownInValue(value: unknown, seen = new Set<unknown>()): string[] {
    if (!hasParts(value) || seen.has(value)) return []
    seen.add(value)
    const below = Object.values(value).flatMap(field => unknownInValue(field, seen))
    return [...unknownIn(parts.get(value)), ...below]
  }

  /** Returns the items that have left the array `part`, by the positions of their unchanged copies. */
  function copiedParts(
    items: unknown[],
    sources: unknown[],
    present: Set<unknown>,
    part?: Part,
  ): Map<number, Part> {
    const removed = [...(part?.within.values() ?? [])].filter(each => !present.has(each.parsed))
    const copied = new Map<number, Part>()
    let hasNewItem = false
    for (const [position, item] of items.entries()) {
      if (!hasParts(item) || parts.has(sources[position])) continue
      const index = removed.findIndex(each => isCopy(each.parsed, item))
      if (index < 0) hasNewItem = true
      else copied.set(position, removed.splice(index, 1)[0] as Part)
    }
    const unknown = removed.flatMap(each => {
      // A new item can be a changed copy of this one, and a copy of an equal item can be its copy as well.
      const equal = [...copied.values()].filter(
        other => isCopy(other.parsed, each.parsed) && !isCopy(other.stored, each.stored),
      )
      if (!hasNewItem && equal.length === 0) return []
      return [each, ...equal].flatMap(item => unknownIn(item))
    })
    refuseUnknown(unknown, path, AFTER_REPLACING)
    return copied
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
