// Lets `JSON.stringify` write results with a `bigint`. It becomes a string, because a reader would round a number.

/** Gives an object a `toJSON` that is not one of its fields. */
export function printable<T extends object>(value: T): T {
  if ('toJSON' in value || !Object.isExtensible(value)) return value
  return Object.defineProperty(value, 'toJSON', {
    value: toJSON,
    configurable: true,
    writable: true,
  })
}

/** Whether a value has a `bigint` at a level where `printable` would convert it. */
export function hasBigint(value: any): boolean {
  if (typeof value !== 'object' || value === null) return typeof value === 'bigint'
  if (Array.isArray(value)) return value.some(hasBigint)
  if (ArrayBuffer.isView(value)) return false
  for (const name in value) if (hasBigint(value[name])) return true
  return false
}

/** The method that `printable` adds. */
export function toJSON(this: object): unknown {
  return withoutBigints({ ...this })
}

function withoutBigints(value: unknown): unknown {
  if (typeof value === 'bigint') return String(value)
  if (Array.isArray(value)) return value.map(withoutBigints)
  if (
    typeof value !== 'object' ||
    value === null ||
    Object.getPrototypeOf(value) !== Object.prototype
  )
    return value
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, withoutBigints(it)]))
}
