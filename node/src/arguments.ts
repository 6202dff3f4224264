// Checks arguments and options before they are encoded, so that the error message can name the invalid one.
// TypeScript checks the same at compile time; JavaScript programs need the check at run time.

import { invalid } from './errors.js'

/** The expected type of an argument. */
interface Kind {
  expected: string
  accepts(value: unknown): boolean
}

const TEXT: Kind = { expected: 'a string', accepts: value => typeof value === 'string' }
const FLAG: Kind = { expected: 'true or false', accepts: value => typeof value === 'boolean' }
const WHOLE: Kind = {
  expected: 'a whole number from 0',
  accepts: value => Number.isSafeInteger(value) && (value as number) >= 0,
}

/** Options whose type depends only on their name. Others are checked where they are used. */
const OPTIONS = new Map<string, Kind>()
for (const name of ['prefix', 'start', 'end', 'key', 'since', 'against', 'cursor', 'collection'])
  OPTIONS.set(name, TEXT)
for (const name of [
  'origin',
  'durability',
  'verifierKey',
  'state',
  'policy',
  'endpoint',
  'evidence',
  'timestampAuthority',
])
  OPTIONS.set(name, TEXT)
for (const name of ['asOfSeq', 'revision', 'batch', 'fromBlock', 'witnesses', 'memoryMb'])
  OPTIONS.set(name, WHOLE)
for (const name of ['timeoutMs', 'lockTimeoutMs', 'waitMs']) OPTIONS.set(name, WHOLE)
for (const name of ['reverse', 'block', 'cose', 'create', 'readOnly', 'purge', 'shared'])
  OPTIONS.set(name, FLAG)
for (const name of ['forUpdate', 'unique', 'sparse', 'background', 'ifNotExists', 'allRevisions'])
  OPTIONS.set(name, FLAG)
for (const name of ['tenant', 'reason', 'erasures', 'masterKey', 'token', 'ca', 'reads'])
  OPTIONS.set(name, TEXT)
for (const name of ['dryRun', 'confirm', 'history', 'totals', 'last']) OPTIONS.set(name, FLAG)
OPTIONS.set('auditor', TEXT)
  .set('requestId', TEXT)
  .set('audits', TEXT)
  .set('signal', {
    expected: 'an AbortSignal',
    accepts: value => typeof (value as AbortSignal).addEventListener === 'function',
  })

function check(name: string, value: unknown, kind: Kind): void {
  if (!kind.accepts(value)) {
    throw invalid(`${name} must be ${kind.expected}, got ${shown(value)}`)
  }
}

/** Formats a value for an error message. */
function shown(value: unknown): string {
  // Its content may be a key or a token.
  if (ArrayBuffer.isView(value)) return `a ${value.constructor.name}`
  const text = typeof value === 'string' ? JSON.stringify(value) : String(value)
  return text.length > 60 ? `${text.slice(0, 59)}…` : text
}

const UNNAMED_CALL =
  'this call has no option "requestId"; pass it to transaction, begin or run, or to an insert, put or ' +
  'update outside a transaction'

const UNBOUND_CALL =
  'this call has no option "request"; only transaction, begin and an update outside a transaction need it, ' +
  'because other writes are compared by their content'

/** Throws if an option is unknown to the operation, or has the wrong type. */
export function checkOptions(options: object | undefined, ...known: string[]): void {
  // `false` is the result of `condition && { … }`.
  if (options === undefined || (options as unknown) === false) return
  if (typeof options !== 'object' || Array.isArray(options)) {
    const example = known.length > 0 ? `, such as { ${known[0]}: … }` : ''
    throw invalid(`options must be an object${example}; got ${shown(options)}`)
  }
  for (const name in options) {
    const value = (options as { [name: string]: unknown })[name]
    if (value === undefined || value === null) continue
    if (!known.includes(name) && name !== 'signal' && name !== 'timeoutMs') {
      if (name === 'requestId') throw invalid(UNNAMED_CALL)
      if (name === 'request') throw invalid(UNBOUND_CALL)
      const all = known.join(', ') || 'signal, timeoutMs'
      throw invalid(`there is no option ${JSON.stringify(name)}; options are ${all}`)
    }
    const kind = OPTIONS.get(name)
    if (kind !== undefined) check(name, value, kind)
  }
}

/** Returns the function that makes the arguments of an operation whose only options are `signal` and `timeoutMs`. */
export function only<T>(options: object, args: () => T): () => T {
  return () => (checkOptions(options), args())
}

/** Checks a string argument. */
export function textOf(name: string, value: unknown): string {
  check(name, value, TEXT)
  return value as string
}

/** Like `textOf`, but the argument can be omitted. */
export function optionalTextOf(name: string, value: unknown): string | undefined {
  return value === undefined || value === null ? undefined : textOf(name, value)
}

/** Checks an argument that is a non-negative integer. */
export function wholeOf(name: string, value: unknown): number {
  check(name, value, WHOLE)
  return value as number
}

/** Like `wholeOf`, but the argument can be omitted. */
export function optionalWholeOf(name: string, value: unknown): number | undefined {
  return value === undefined || value === null ? undefined : wholeOf(name, value)
}

/** Checks the function of `update`. The driver of MongoDB takes an object such as `{ $set: … }` there. */
export function checkChange(change: unknown): void {
  if (typeof change === 'function') return
  throw invalid(`update needs a function, found ${typeof change}; write it => ({ ...it, n: 1 })`)
}

/** Checks a key. */
export function keyOf(key: unknown): string {
  if (typeof key !== 'string') throw invalid(`a key must be a string, found ${typeof key}`)
  return key
}

/** Checks an array of keys. */
export function keysOf(keys: unknown): string[] {
  if (!Array.isArray(keys)) throw invalid(`keys must be an array of strings, found ${typeof keys}`)
  return keys.map(keyOf)
}

/** Checks names, given as an array or as a single string. */
export function namesOf(name: string, names: unknown): string[] | undefined {
  if (names === undefined || names === null) return undefined
  const list = Array.isArray(names) ? names : [names]
  for (const each of list) {
    if (typeof each !== 'string') {
      const form = name === 'sort' ? `; write ['-a', 'b'] for { a: -1, b: 1 }` : ''
      throw invalid(`${name} must be a string or an array of strings, got ${shown(each)}${form}`)
    }
  }
  return list
}

/** Checks a limit. A common mistake is a string taken from a URL. */
export function limitOf(limit: number | undefined): number | undefined {
  if (limit === undefined || (Number.isSafeInteger(limit) && limit >= 0)) return limit
  throw invalid(`limit must be a whole number from 0, found ${JSON.stringify(limit)}`)
}
