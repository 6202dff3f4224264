// Writes a filter as the JSON of documents. Each value gets the type that `blockdb` gives it (`node/src/writer.ts`), because
// the filter of an answer is compared exactly.

import { invalid } from '../../src/errors.js'

/** The limit of documents. It also ends a filter that contains itself. */
const DEPTH_MAX = 100

/** The type of a value. Unlike `instanceof`, this also knows the objects of other frames. */
const typeOf = (value: unknown): string => Object.prototype.toString.call(value).slice(8, -1)

/** Throws `invalid_argument` for a value that a document cannot have. */
export function filterJson(filter: unknown): string {
  if (typeOf(filter) !== 'Object')
    throw invalid(`filter must be an object, found ${typeOf(filter)}`)
  return json(filter, 'filter', 1)
}

function json(value: unknown, path: string, depth: number): string {
  if (depth > DEPTH_MAX + 1) throw invalid(`filter has more than ${DEPTH_MAX} levels`)
  const inner = (item: unknown, step: string | number) => json(item, `${path}.${step}`, depth + 1)
  if (value === null || typeof value === 'string' || typeof value === 'boolean') {
    return JSON.stringify(value)
  }
  if (typeof value === 'bigint') return String(value)
  if (typeof value === 'number' && Number.isFinite(value)) {
    if (Object.is(value, -0)) return '-0.0'
    return Number.isSafeInteger(value) ? String(value) : value.toExponential()
  }
  if (Array.isArray(value)) return `[${Array.from(value, inner).join()}]`
  const type = typeOf(value)
  if (type === 'Date' && !Number.isNaN((value as Date).getTime())) {
    return JSON.stringify({ $timestamp: (value as Date).toISOString() })
  }
  if (type === 'Uint8Array' || type === 'ArrayBuffer') {
    const characters = Array.from(new Uint8Array(value as ArrayBuffer), it =>
      String.fromCharCode(it),
    )
    return JSON.stringify({ $binary: btoa(characters.join('')) })
  }
  // `JSON.stringify` would drop a field that is undefined, and the filter would match more.
  if (type !== 'Object' || 'toJSON' in (value as object)) {
    throw invalid(`${path} is not a value of a document: ${String(value)}`)
  }
  const fields = Object.entries(value as object)
  return `{${fields.map(([name, item]) => `${JSON.stringify(name)}:${inner(item, name)}`).join()}}`
}
