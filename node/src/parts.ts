// Walks the objects and arrays of a document, which are its *parts*.

import { types } from 'node:util'
import { Float } from './float.js'
import type { Document } from './record.js'
import { Timestamp } from './timestamp.js'

export function hasParts(value: unknown): value is Document | unknown[] {
  return Array.isArray(value) || hasFields(value)
}

/** Whether a value is stored as an object with fields. */
export function hasFields(value: unknown): value is Document {
  if (typeof value !== 'object' || value === null) return false
  if (Object.getPrototypeOf(value) === Object.prototype) return true
  if (Array.isArray(value) || value instanceof Float) return false
  return !ArrayBuffer.isView(value) && !types.isDate(value)
}

/** Returns a copy that no later change of the value can reach. */
export function copyOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(copyOf)
  if (hasFields(value)) {
    const copy = { ...value }
    for (const name in copy) if (typeof copy[name] === 'object') copy[name] = copyOf(copy[name])
    return copy
  }
  if (value instanceof Timestamp) return new Timestamp(value.getTime(), value.microsBeyondMs)
  if (types.isDate(value)) return new Date(value.getTime())
  return types.isUint8Array(value) ? Buffer.from(value) : value
}
