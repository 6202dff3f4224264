// The models of the ledger, its collections, and the transfer between two accounts.

import { BlockDBError, type Database } from 'blockdb'
import { z } from 'zod'

export const Account = z.object({
  name: z.string().min(1),
  email: z.string().regex(/^[^@ ]+@[^@ ]+$/),
  cents: z.int().nonnegative(),
})

export const Transfer = z.object({
  payer: z.string().min(1),
  payee: z.string().min(1),
  cents: z.int().positive(),
})
export type Transfer = z.infer<typeof Transfer>

export class MissingFunds extends Error {}
export class ReusedId extends Error {}

/** Declares the collections. Each worker calls this at each start. */
export async function declareLedger(db: Database) {
  const accounts = await db.createCollection('accounts', Account, {
    schema: z.toJSONSchema(Account),
    indexes: { by_email: { fields: 'email', unique: true } },
    keyField: 'name',
    revisions: true,
    ifNotExists: true,
  })
  const transfers = await db.createCollection('transfers', Transfer, {
    schema: z.toJSONSchema(Transfer),
    indexes: { by_payer: 'payer' },
    ifNotExists: true,
  })
  return { db, accounts, transfers }
}
export type Ledger = Awaited<ReturnType<typeof declareLedger>>

/**
 * Changes both balances and stores the transfer, or does nothing. The client chooses `id`, and repeats the call with it after
 * a failure. A repeat succeeds, and stores nothing again.
 */
export async function pay({ db }: Ledger, id: string, transfer: Transfer): Promise<void> {
  const { payer, payee, cents } = transfer
  try {
    await db.run(
      [
        { op: 'insert', collection: 'transfers', key: id, document: transfer },
        { op: 'update', collection: 'accounts', key: payer, add: { cents: -cents } },
        { op: 'update', collection: 'accounts', key: payee, add: { cents } },
      ],
      { requestId: id },
    )
  } catch (error) {
    if (!(error instanceof BlockDBError)) throw error
    // The schema of the accounts has the minimum 0 for `cents`.
    if (error.errors[0]?.rule === 'minimum') throw new MissingFunds(`${payer} lacks the funds`)
    // With another token, a different transfer has a request id of its own, but the same key.
    if (error.reason === 'request_id_reused' || error.code === 'duplicate_key') {
      throw new ReusedId(`the id ${id} belongs to another transfer`)
    }
    throw error
  }
}
