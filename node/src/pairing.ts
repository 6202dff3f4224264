// Finds out which item of an array a model has made from which, to show a difference (`shown.ts`). A model can sort and
// filter items, convert their values and add defaults. No write depends on this.

import { types } from 'node:util'
import { hasParts } from './parts.js'
import type { Document } from './record.js'
import { Timestamp } from './timestamp.js'

/** The values in an item as text, by their dotted paths. A path leads through an array without a position. */
type Values = Map<string, string>
/** The items that have no partner yet, by their positions. */
type Unpaired = Map<number, Values>

/** Returns the input of each item that a model has returned, or `undefined` if the values do not show it. */
export function pairItems(inputs: unknown[], outputs: unknown[]): unknown[] {
  if (inputs === outputs || !outputs.some(hasParts)) return outputs
  const pairs = new Map<number, number>()
  for (const text of [exactText, looseText]) {
    const from = unpaired(inputs, new Set(pairs.values()), text)
    const to = unpaired(outputs, new Set(pairs.keys()), text)
    while (to.size > 0) {
      const isInOrder =
        inputs.length === outputs.length && [...pairs].every(([output, input]) => output === input)
      const found = (isInOrder && pairByPosition(from, to)) || pairByValues(from, to)
      if (found.length === 0) break
      for (const [output, input] of found) {
        pairs.set(output, input)
        to.delete(output)
        from.delete(input)
      }
    }
  }
  return outputs.map((_, position) => inputs[pairs.get(position) ?? -1])
}

/**
 * Returns the position in `inputs` of each output, or `undefined` if it is not known. Unlike `pairItems`, it also pairs
 * plain values. It assumes that items have stayed in their places, unless the length or a value shows the opposite.
 */
export function positionsOf(inputs: unknown[], outputs: unknown[]): (number | undefined)[] {
  if (inputs === outputs) return [...inputs.keys()]
  const isSameLength = inputs.length === outputs.length
  const keyOf = (item: unknown) => (hasParts(item) ? item : textOf(item, 'ms'))
  const sources = pairItems(inputs, outputs)
  const keys = outputs.map((item, at) => {
    if (!hasParts(item)) return keyOf(item)
    return hasParts(sources[at]) ? sources[at] : undefined
  })
  const hasStayed = (at: number) => isSameLength && keys[at] === keyOf(inputs[at])

  // Equal inputs are taken in their order, each once.
  const unused = new Map<unknown, number[]>()
  for (const at of [...inputs.keys()].reverse()) {
    if (hasStayed(at)) continue
    const key = keyOf(inputs[at])
    const equal = unused.get(key) ?? []
    equal.push(at)
    unused.set(key, equal)
  }
  const positions = keys.map((key, at) => (hasStayed(at) ? at : unused.get(key)?.pop()))
  const isInOrder = isSameLength && positions.every((position, at) => (position ?? at) === at)
  return isInOrder ? [...inputs.keys()] : positions
}

/** Pairs equal positions if all their values agree. An added field is a default, unless another item has lost it. */
function pairByPosition(from: Unpaired, to: Unpaired): [number, number][] | undefined {
  const lost = new Set<string>()
  for (const [position, values] of from) {
    for (const path of values.keys()) if (!to.get(position)?.has(path)) lost.add(path)
  }
  for (const [position, values] of to) {
    for (const [path, value] of values) {
      const input = from.get(position)?.get(path)
      if (input === undefined ? lost.has(path) : input !== value) return undefined
    }
  }
  return [...to.keys()].map(position => [position, position])
}

/** Pairs an output and an input if only these two have their values, in the fields that the model has not changed. */
function pairByValues(from: Unpaired, to: Unpaired): [number, number][] {
  const paths = pathsIn(to).filter(path => {
    const inputs = grouped(from, [path])
    return [...grouped(to, [path])].every(
      ([key, outputs]) => outputs.length <= (inputs.get(key)?.length ?? 0),
    )
  })
  const inputs = grouped(from, paths)
  return [...grouped(to, paths)].flatMap(([key, outputs]) => {
    const equal = inputs.get(key) ?? []
    return outputs.length === 1 && equal.length === 1
      ? [[outputs[0], equal[0]] as [number, number]]
      : []
  })
}

/** Groups the positions of items by their values at `paths`. */
function grouped(items: Unpaired, paths: string[]): Map<string, number[]> {
  const groups = new Map<string, number[]>()
  for (const [position, values] of items) {
    const key = JSON.stringify(paths.map(path => values.get(path)))
    const group = groups.get(key) ?? []
    group.push(position)
    groups.set(key, group)
  }
  return groups
}

function pathsIn(items: Unpaired): string[] {
  return [...new Set([...items.values()].flatMap(values => [...values.keys()]))]
}

function unpaired(items: unknown[], paired: Set<number>, text: typeof exactText): Unpaired {
  const rest = [...items.entries()].filter(([position]) => !paired.has(position))
  return new Map(rest.map(([position, item]) => [position, valuesOf(item, text)]))
}

function valuesOf(item: unknown, text: typeof exactText): Values {
  const values: Values = new Map()
  const outer = new Set<unknown>()
  function visit(value: unknown, path: string): void {
    if (value === undefined || outer.has(value)) return
    values.set(path, `${values.get(path) ?? ''}\0${hasParts(value) ? '' : text(value)}`)
    if (!hasParts(value)) return
    outer.add(value)
    for (const [name, field] of Object.entries(value)) {
      if (Array.isArray(value)) visit(field, path)
      else visit(field, path === '' ? name : `${path}.${name}`)
    }
    outer.delete(value)
  }
  visit(item, '')
  return values
}

function exactText(value: unknown): string {
  if (types.isUint8Array(value)) return Buffer.from(value).toString('hex')
  if (types.isDate(value)) return String(value.getTime())
  return typeof value === 'string' ? `"${value}` : String(value)
}

/** Returns a text that the usual conversions do not change: to another type, to another case, and trimming. */
function looseText(value: unknown): string {
  if (typeof value !== 'string') return exactText(value)
  const time = /^\d{4}-\d\d-\d\d/.test(value) ? Date.parse(value) : NaN
  return Number.isNaN(time) ? value.trim().toLowerCase() : String(time)
}

/** Returns a text that is the same for deeply equal values. `precision` is that of times. */
export function textOf(value: unknown, precision: 'micros' | 'ms' = 'micros'): string {
  const outer: unknown[] = []
  function text(part: unknown): string {
    if (typeof part === 'string') return JSON.stringify(part)
    if (typeof part !== 'object' || part === null) return Object.is(part, -0) ? '-0' : String(part)
    if (types.isDate(part)) {
      const micros = precision === 'micros' && part instanceof Timestamp ? part.microsBeyondMs : 0
      return `time ${part.getTime()} ${micros}`
    }
    if (!hasParts(part)) return `bytes ${exactText(part)}`
    if (outer.includes(part)) return 'itself'
    outer.push(part)
    const content = Array.isArray(part) ? `[${part.map(text)}]` : `{${fieldTexts(part)}}`
    outer.pop()
    return content
  }
  function fieldTexts(object: Document): string[] {
    const names = Object.keys(object).filter(name => object[name] !== undefined)
    return names.sort().map(name => `${JSON.stringify(name)}:${text(object[name])}`)
  }
  return text(value)
}

/** Whether two values are equal, whatever their classes. A clone has a `Date` for a `Timestamp`, for example. */
export function isCopy(one: any, other: any): boolean {
  if (one === other) return true
  if (!hasParts(one) || !hasParts(other)) {
    if (hasParts(one) || hasParts(other)) return false
    return typeof one === typeof other && exactText(one) === exactText(other)
  }
  if (Array.isArray(one) !== Array.isArray(other)) return false
  const names = Object.keys({ ...one, ...other })
  return names.every(name => isCopy(Reflect.get(one, name), Reflect.get(other, name)))
}
