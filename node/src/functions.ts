// Checks what the caller's functions of `transaction` and `update` have returned.

import { isDeepStrictEqual, types } from 'node:util'
import { invalid } from './errors.js'
import { asStored } from './models.js'

/** Refuses a promise or a generator. Their code would go on after the commit, which would store a part of its writes. */
export function finished<T>(result: T): T {
  if (types.isGeneratorObject(result)) {
    throw invalid('the function returned a generator, whose code would run after the commit')
  }
  if (Array.isArray(result) && result.some(types.isPromise)) {
    // Their further calls fail because of the rollback. The caller gets the reason instead.
    void Promise.allSettled(result)
    throw invalid(
      'the function returned an array of promises, so nothing was committed; await Promise.all of it',
    )
  }
  const { then } = (result ?? {}) as Partial<PromiseLike<unknown>>
  if (typeof then !== 'function') return result
  // Its further calls fail because of the rollback. The caller gets the reason instead.
  then.call(result, undefined, () => {})
  throw invalid(
    'blockdb/sync cannot wait for an async function, so nothing was committed; remove async and ' +
      "await, or import from 'blockdb'",
  )
}

/** Like `finished`, but accepts an array whose promises are all fulfilled. Throws the error of a rejected one. */
export async function settled<T>(result: T): Promise<T> {
  const promises: unknown[] = Array.isArray(result) ? result.filter(types.isPromise) : []
  // A promise that has already ended wins the race.
  const running = Symbol()
  const states = await Promise.all(promises.map(each => Promise.race([each, running])))
  return promises.length > 0 && !states.includes(running) ? result : finished(result)
}

/** Returns the function that makes the document of an update from the result of the caller's function. */
export function settling<D extends object>(argument: D): (result: D | void) => D {
  const before = snapshot(argument)
  return result => {
    if (result === undefined || result === argument) return argument
    if (typeof result !== 'object' || result === null) {
      throw invalid(
        `the function of update must return a document or nothing, got ${typeof result}`,
      )
    }
    if (isDeepStrictEqual(snapshot(argument), before)) {
      if (!Object.values(argument).includes(result)) return result
      throw invalid(
        'the function of update returned a field of its argument, which would replace the whole ' +
          'document; return the argument, nothing, or a copy of the field',
      )
    }
    // A changed copy has all fields of the argument, and is not the value of one.
    const values = [...Object.values(before ?? {}), ...Object.values(argument)]
    const isPart = values.some(value => isDeepStrictEqual(value, result))
    if (!isPart && Object.keys(argument).every(name => name in result)) return result
    throw invalid(
      'the function of update changed its argument and returned another object, which would ' +
        'replace the whole document; return the argument, or nothing: it => { it.a = b }',
    )
  }
}

/** A copy of a document. `undefined` if it has values that cannot be stored, which the function may still replace. */
function snapshot(document: object): object | undefined {
  try {
    return asStored(document) as object
  } catch {
    return undefined
  }
}
