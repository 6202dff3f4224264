// Keeps the precision of the stored values that the function of `update` has not changed. A read loses it in two ways: the
// float 12.0 becomes the number 12, and a model can turn a `Timestamp` into a `Date`, which has no microseconds.
//
// Only a number or a time is ever replaced, and only by a stored one that JavaScript takes for equal. So a wrong match
// cannot undo an assignment or a model's conversion. A time must also be the very object that the function has got.

import { types } from 'node:util'
import { Float } from './float.js'
import { hasFields, hasParts, pairItems } from './pairing.js'
import type { Reader } from './reader.js'
import type { Document } from './record.js'
import { readRecord, RecordMark } from './records.js'
import { put } from './shapes.js'
import { Timestamp } from './timestamp.js'

/** An object or an array that the function gets, as it was before the function ran. */
interface Origin {
  read: object
  /** Its stored fields or items that are numbers or times, and that the read has left equal. */
  values: Map<string, unknown>
  /** The objects and arrays in it, by their names or positions. */
  within: Map<string, Origin>
  /** The number of its items, if it is an array. */
  length: number | undefined
}

/** Returns the stored document of the record that `answer` has just read, unless the read is known to be exact. */
export function exactDocumentIn(answer: Reader, hasModel: boolean): object | undefined {
  const mayDiffer = answer.hasWholeFloat || (hasModel && answer.hasMicros)
  return mayDiffer ? readRecord(answer.exact())?.document : undefined
}

/** The exact values of one document. */
export class Unchanged {
  readonly #hasModel: boolean
  /** The function can move objects and arrays, so a path does not identify them. */
  readonly #origins = new Map<unknown, Origin>()
  /** The stored time of each `Date` that has lost its microseconds. */
  readonly #times = new Map<unknown, Timestamp>()
  readonly #root: Origin | undefined
  /** The values that contain the current one. The writer refuses a document that contains itself. */
  readonly #outer = new Set<unknown>()

  /** Notes the document `read`, which is made of `stored`, before the function changes it. */
  constructor(stored: object, read: object, hasModel: boolean) {
    this.#hasModel = hasModel
    this.#root = this.#note(stored, read)
  }

  /** Returns `document` with the exact values, and does not change it. `given` is the function's result, of which it is made. */
  keptIn(document: unknown, given: unknown): unknown {
    return RecordMark.isOn(given) ? document : this.#keep(document, given, this.#root)
  }

  #note(stored: unknown, read: unknown): Origin | undefined {
    let parts: [name: string, stored: unknown, read: unknown][]
    if (Array.isArray(stored) && Array.isArray(read)) {
      const sources = this.#sourcesOf(stored, read)
      parts = read.map((item, position) => [String(position), sources[position], item])
    } else if (hasFields(stored) && hasFields(read)) {
      // The write can add the fields that the model hides.
      const shown = (name: string) => (Object.hasOwn(read, name) ? read[name] : stored[name])
      parts = Object.keys(stored).map(name => [name, stored[name], shown(name)])
    } else {
      return undefined
    }
    const length = Array.isArray(read) ? read.length : undefined
    const origin: Origin = { read, values: new Map(), within: new Map(), length }
    this.#origins.set(read, origin)
    for (const [name, storedPart, readPart] of parts) {
      const inner = this.#note(storedPart, readPart)
      if (inner !== undefined) origin.within.set(name, inner)
      else if (!isEqual(storedPart, readPart)) continue
      else if (!(storedPart instanceof Timestamp)) origin.values.set(name, storedPart)
      else if (!(readPart instanceof Timestamp)) this.#times.set(readPart, storedPart)
    }
    return origin
  }

  /** Returns the item of `inputs` of which the model has made each output, or `undefined` if this is not certain. */
  #sourcesOf(inputs: unknown[], outputs: unknown[]): unknown[] {
    if (!this.#hasModel) return inputs
    const { sources } = pairItems(inputs, outputs)
    const equals = equalsIn(inputs, outputs)
    return outputs.map((item, position) => (hasParts(item) ? sources : equals)[position])
  }

  /** `replaced` was in the place of `given`. */
  #keep(value: unknown, given: unknown, replaced: Origin | undefined): unknown {
    if (types.isDate(value)) {
      const stored = this.#times.get(given)
      return isEqual(stored, value) && !(value instanceof Timestamp) ? stored : value
    }
    if (!hasParts(value) || this.#outer.has(value)) return value
    const origin = this.#origins.get(given) ?? replaced
    const isArray = Array.isArray(value)
    const own = isArray === (origin?.length !== undefined) ? origin : undefined
    this.#outer.add(value)
    const kept = isArray ? this.#keepItems(value, given, own) : this.#keepFields(value, given, own)
    this.#outer.delete(value)
    return kept
  }

  #keepFields(value: Document, given: any, origin: Origin | undefined): Document {
    let copy: Document | undefined
    for (const [name, field] of Object.entries(value)) {
      const kept =
        typeof field === 'number'
          ? floatFor(field, origin?.values.get(name))
          : this.#keep(field, given?.[name] ?? field, origin?.within.get(name))
      if (!Object.is(kept, field)) put((copy ??= { ...value }), name, kept)
    }
    return copy ?? value
  }

  #keepItems(items: unknown[], given: unknown, origin: Origin | undefined): unknown[] {
    const inputs = Array.isArray(given) ? given : items
    const sources = inputs === items ? items : this.#sourcesOf(inputs, items)
    const numbers = equalsIn([...(origin?.values.values() ?? [])], items)
    const present = new Set(inputs)
    const kept = items.map((item, position) => {
      if (typeof item === 'number') return floatFor(item, numbers[position])
      // `map` with a spread puts a copy in the place of each item.
      const earlier = origin?.length === items.length ? origin.within.get(`${position}`) : undefined
      const replaced = present.has(earlier?.read) ? undefined : earlier
      const source = sources[position]
      return source === undefined ? item : this.#keep(item, source, replaced)
    })
    return kept.every((item, position) => Object.is(item, items[position])) ? items : kept
  }
}

function floatFor(value: number, stored: unknown): unknown {
  return stored instanceof Float && Object.is(stored.valueOf(), value) ? stored : value
}

/** Returns a text that is the same for two numbers or times that JavaScript takes for equal. Other values have none. */
function roughly(value: unknown): string | undefined {
  if (typeof value === 'number' || value instanceof Float) return String(value)
  return types.isDate(value) ? `time ${value.getTime()}` : undefined
}

function isEqual(one: unknown, other: unknown): boolean {
  const text = roughly(one)
  return text !== undefined && text === roughly(other)
}

/** Returns an equal input for each number and time in `outputs`. Equal inputs are taken in their order, each once. */
function equalsIn(inputs: unknown[], outputs: unknown[]): unknown[] {
  const unused = new Map<string | undefined, unknown[]>()
  for (const input of [...inputs].reverse()) {
    const text = roughly(input)
    if (text === undefined) continue
    const equals = unused.get(text) ?? []
    equals.push(input)
    unused.set(text, equals)
  }
  return outputs.map(output => unused.get(roughly(output))?.pop())
}
