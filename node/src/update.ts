// `Collection.update`: a transaction around the update of one record, which can have a name.

import { checkOptions } from './arguments.js'
import type { Collection } from './collection.js'
import { isAlreadyCommitted } from './errors.js'
import { countdown, type Limit } from './limits.js'
import {
  type Answer,
  boundName,
  type BoundNaming,
  type Given,
  type Line,
  type Mode,
  type Request,
  type Steps,
  type Waiting,
} from './line.js'
import { readCommitted } from './models.js'
import type { Record } from './records.js'
import type { Transaction, TransactionCollection, TransactionOptions } from './transaction.js'

/** Begins the transaction of an update. */
export type Begin<M extends Mode> = (
  options: TransactionOptions,
  limit?: Limit,
) => Answer<M, Transaction<M>>

export function update<D extends object, M extends Mode>(
  line: Line<M>,
  begin: Begin<M>,
  collection: Collection<D, M, any>,
  key: string,
  change: (document: D) => Given<M, D | Record<D> | void>,
  options: { default?: D; expect?: number } & BoundNaming & Waiting,
): Answer<M, Record<D>> {
  const { name, model, database } = collection
  const { default: initial, expect, requestId } = options ?? {}
  const waiting = countdown(options)
  let own: TransactionCollection<D, M, unknown>

  const checkedBegin = (limit?: Limit) => {
    checkOptions(options, 'default', 'expect', 'requestId', 'request')
    return begin({ requestId, request: options?.request }, limit)
  }
  const write = (tx: Transaction<M>) => {
    own = tx.collection<D, unknown>(name, model)
    return own.update(key, change, { default: initial, expect }) as Given<M, string>
  }
  const transact = (body: typeof write) =>
    line.transact(checkedBegin, body, () => own.commit(key), { ...waiting(), requestId })
  if (requestId === undefined || requestId === null) return transact(write)

  // The function can get `already_committed` from a named call of its own.
  let errorOfFunction: unknown
  function* writeSteps(tx: Transaction<M>): Steps<string> {
    try {
      return yield write(tx)
    } catch (error) {
      errorOfFunction = error
      throw error
    }
  }
  function* steps(): Steps<Record<D>> {
    try {
      return yield transact(tx => line.sequence(tx.handle, writeSteps(tx)) as Given<M, string>)
    } catch (error) {
      if (!isAlreadyCommitted(error) || error === errorOfFunction) throw error
    }
    const request: Request = {
      handle: database,
      operation: 'record_of_update',
      collection: name,
      with: () => [key, ...boundName(options)],
      options: { ...waiting(), requestId },
      // The update is stored, so an interruption must not report the opposite.
      write: 'named',
    }
    return yield line.ask(request, answer => readCommitted(answer, model, undefined))
  }
  return line.sequence(database, steps())
}
