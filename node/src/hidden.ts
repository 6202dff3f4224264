// The stored fields that a model leaves out when it reads a document, such as those that `z.object` does not know. A read
// notes them, and a write of the record puts them back.

import { isDeepStrictEqual, types } from 'node:util'
import type { Document } from './record.js'
import { put } from './shapes.js'

/** What the model has left out of an object or an array. It is never empty. */
export type Hidden = (HiddenField | WithinField | WithinItem)[]

interface HiddenField {
  name: string
  value: unknown
}

interface WithinField {
  name: string
  hidden: Hidden
}

interface WithinItem {
  /** The item as the model has returned it. The caller can move it, so its position does not identify it. */
  item: unknown
  hidden: Hidden
}

/** Returns what `stored` has and `parsed` lacks, at all levels, or `undefined` if there is nothing. */
export function hiddenOf(stored: unknown, parsed: unknown): Hidden | undefined {
  if (stored === parsed) return undefined
  if (Array.isArray(stored) && Array.isArray(parsed)) return hiddenInItems(stored, parsed)
  return hasFields(stored) && hasFields(parsed) ? hiddenInFields(stored, parsed) : undefined
}

function hiddenInFields(stored: Document, parsed: Document): Hidden | undefined {
  let found: Hidden | undefined
  for (const name in stored) {
    const value = stored[name]
    if (!Object.hasOwn(parsed, name)) {
      found ??= []
      found.push({ name, value })
    } else if (typeof value === 'object') {
      const hidden = hiddenOf(value, parsed[name])
      if (hidden === undefined) continue
      found ??= []
      found.push({ name, hidden })
    }
  }
  return found
}

function hiddenInItems(stored: unknown[], parsed: unknown[]): Hidden | undefined {
  // If the model has added or removed items, equal positions do not have the same item.
  if (stored.length !== parsed.length) return undefined
  let found: Hidden | undefined
  for (let index = 0; index < stored.length; index++) {
    const hidden = hiddenOf(stored[index], parsed[index])
    if (hidden === undefined) continue
    found ??= []
    found.push({ item: parsed[index], hidden })
  }
  return found
}

/**
 * Returns a copy of `value` with the hidden fields. Those of an object that the caller has removed are left out. If a model
 * has made `value`, `given` is its input, whose items are the caller's objects.
 */
export function restored(value: unknown, hidden: Hidden | undefined, given: any = value): unknown {
  if (hidden === undefined) return value
  if (Array.isArray(value)) return restoredItems(value, hidden, given)
  if (!hasFields(value)) return value
  const whole = { ...value }
  for (const entry of hidden) {
    if (!('name' in entry)) continue
    const isPresent = Object.hasOwn(whole, entry.name)
    if ('value' in entry && !isPresent) put(whole, entry.name, entry.value)
    if ('hidden' in entry && isPresent) {
      put(whole, entry.name, restored(whole[entry.name], entry.hidden, given?.[entry.name]))
    }
  }
  return whole
}

/** An item gets the hidden fields of the same object, or else of an equal one that has left the array. */
function restoredItems(items: unknown[], hidden: Hidden, given: unknown): unknown[] {
  const originals = Array.isArray(given) && given.length === items.length ? given : items
  const entries = hidden.filter(entry => 'item' in entry)
  const hiddenByItem = new Map(entries.map(entry => [entry.item, entry.hidden]))
  const present = new Set(originals)
  const removed = entries.filter(entry => !present.has(entry.item))
  return items.map((item, position) => {
    const original = originals[position]
    if (hiddenByItem.has(original)) return restored(item, hiddenByItem.get(original), original)
    const index = removed.findIndex(entry => isDeepStrictEqual(entry.item, item))
    return index < 0 ? item : restored(item, removed.splice(index, 1)[0].hidden, original)
  })
}

/** Whether a value is stored as an object with fields. */
export function hasFields(value: unknown): value is Document {
  if (typeof value !== 'object' || value === null) return false
  if (Object.getPrototypeOf(value) === Object.prototype) return true
  return !Array.isArray(value) && !ArrayBuffer.isView(value) && !types.isDate(value)
}
