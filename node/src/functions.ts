// Checks what the caller's functions of `transaction` and `update` have returned. The checks read only these values, so
// a bundler or a transpiler does not change their result.
//
// The state of a transaction shows calls that are running, but not code that will make a call later. Such a call would
// fail after the commit had stored the earlier writes. So an unfinished promise is refused, and `lazy.ts` reads an
// iterator before the commit.

import { types } from 'node:util'
import { invalid } from './errors.js'
import type { Handle } from './native.js'

/** The queries of transactions that the caller has not begun to read, each with its transaction. */
export const unreadQueries = new WeakMap<object, Handle>()

/** Returns the result and the objects in it, at all levels of its arrays and plain objects, but not inside a leaf. */
export function objectsIn(result: unknown, isLeaf = (_: object) => false): Set<object> {
  const objects = new Set([result].filter(isObject))
  for (const object of objects) {
    if (isLeaf(object)) continue
    for (const value of valuesIn(object)) if (isObject(value)) objects.add(value)
  }
  return objects
}

/** Returns the items of an array, or the fields of a plain object. */
export function valuesIn(container: unknown): unknown[] {
  if (Array.isArray(container)) return container
  return isPlain(container) ? fieldsOf(container) : []
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null
}

function isPlain(value: unknown): value is object {
  if (!isObject(value)) return false
  // The `Object.prototype` of a test runner's realm is not that of this module.
  const prototype = Object.getPrototypeOf(value)
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** A getter is code of the caller, so it is not run. */
function fieldsOf(object: object): unknown[] {
  return Object.values(Object.getOwnPropertyDescriptors(object)).map(field => field.value)
}

/** Refuses a result that is an unread query of the transaction, or an array or an object with one. */
export function checkQueriesRead(result: unknown, transaction: Handle): void {
  if (!isObject(result) || ArrayBuffer.isView(result)) return
  const values: any[] = [...objectsIn(result), ...(Array.isArray(result) ? [] : fieldsOf(result))]
  if (!values.some(value => unreadQueries.get(value) === transaction)) return
  throw invalid(
    'the function returned an unread query of its transaction, which cannot be read after the commit, ' +
      'so nothing was committed; return the result of its all() or first()',
  )
}

/** Refuses a result that is an array with a pending promise. */
export async function checkFinished(result: unknown): Promise<void> {
  const values = Array.isArray(result) ? result : [result]
  const promises = values.filter(types.isPromise)
  let pendingCount = promises.length
  const countSettled = () => pendingCount--
  for (const promise of promises) void promise.then(countSettled, countSettled)
  // The handlers of settled promises run before this function continues.
  await undefined
  if (pendingCount === 0) return
  throw invalid(
    'the function returned a promise that may use the transaction after the commit, ' +
      'so nothing was committed; finish it first, or put it into an object if it does not use it',
  )
}

/** Like `checkFinished`, for `blockdb/sync`. It refuses all promises, because only waiting shows the state of one. */
export function checkFinishedSync(result: unknown): void {
  refusePromises(Array.isArray(result) ? result : [result])
}

function refusePromises(values: any[]): void {
  if (!values.some(value => typeof value?.then === 'function')) return
  // Their further calls fail because of the rollback. The caller gets the reason instead.
  void Promise.allSettled(values.filter(types.isPromise))
  throw invalid(
    'blockdb/sync cannot wait for an async function or a promise, which may use the transaction ' +
      "after the commit, so nothing was committed; remove async and await, or import from 'blockdb'",
  )
}

/**
 * Returns the function that makes the document of an update from the result of the caller's function. It refuses a part of
 * `argument`, which is what a short function such as `it => (it.tags ??= {})` returns by accident.
 */
export function settling<D extends object>(argument: D): (result: unknown) => D {
  // The function can remove the part that it returns: `it => it.cards.pop()`.
  const partsBefore = partsOf(argument)
  return result => {
    if (result === undefined || result === argument) return argument
    if (typeof result !== 'object' || result === null) {
      throw invalid(
        `the function of update must return a document or nothing, got ${typeof result}`,
      )
    }
    refusePromises([result])
    if (!partsBefore.has(result) && !partsOf(argument).has(result)) return result as D
    throw invalid(
      'the function of update returned a part of its argument, which would replace the whole ' +
        'document; return a copy of the part, or nothing if it has changed its argument: it => { it.a = b }',
    )
  }
}

/** A document, and the objects and arrays in it at all levels. */
function partsOf(document: object): Set<object> {
  const parts = new Set([document])
  for (const part of parts) {
    if (ArrayBuffer.isView(part)) continue
    for (const value of Object.values(part)) {
      if (typeof value === 'object' && value !== null) parts.add(value)
    }
  }
  return parts
}
