// JSON whose numbers keep their digits. `JSON.stringify` writes them back unchanged.

/** A number that JavaScript would round or spell differently, such as 2^53 + 1 or `12.0`. */
export interface Exact {
  readonly rawJSON: string
}

export type Json = null | boolean | number | string | Exact | Json[] | JsonObject

export interface JsonObject {
  [name: string]: Json
}

/** False in old browsers, which would round large integers. */
export const canKeepDigits = typeof JSON.rawJSON === 'function'

/** Parses `text`. A number becomes an `Exact` unless it prints as it was written. */
export function parseExact(text: string): Json {
  return JSON.parse(text, (_, value, { source }) =>
    typeof value === 'number' && source !== undefined && String(value) !== source
      ? JSON.rawJSON(source)
      : value,
  ) as Json
}

export function isExact(value: unknown): value is Exact {
  return JSON.isRawJSON(value)
}

export function isObject(value: Json | undefined): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value) && !isExact(value)
}

/** The field of an object. Inherited names such as `constructor` are missing. */
export function own(value: Json | undefined, name: string): Json | undefined {
  return isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined
}

/** The text of `{"$timestamp": …}` or `{"$binary": …}`, which are single values in a document. */
export function tagged(value: Json | undefined, tag: '$timestamp' | '$binary'): string | undefined {
  const text = own(value, tag)
  return typeof text === 'string' && Object.keys(value as JsonObject).length === 1
    ? text
    : undefined
}

/** Whether `value` is an object with fields, and not a timestamp or a binary value. */
export function hasFields(value: Json | undefined): value is JsonObject {
  return (
    isObject(value) &&
    Object.keys(value).length > 0 &&
    (tagged(value, '$timestamp') ?? tagged(value, '$binary')) === undefined
  )
}

export function isSame(left: Json | undefined, right: Json | undefined): boolean {
  return JSON.stringify(left) === JSON.stringify(right)
}
