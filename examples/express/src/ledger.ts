// The models of the ledger, its collections, and the transfer between two accounts.

import { isDeepStrictEqual } from 'node:util'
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
 * a failure. Returns false if an earlier call has stored the transfer.
 */
export async function pay(ledger: Ledger, id: string, transfer: Transfer): Promise<boolean> {
  try {
    await store(ledger, id, transfer)
    return true
  } catch (error) {
    // The reason is `already_committed` while the database keeps the request id. The key refuses a repeat for ever.
    if (!(error instanceof BlockDBError) || error.code !== 'duplicate_key') throw error
    const first = await ledger.transfers.get(id)
    if (isDeepStrictEqual(first?.document, transfer)) return false
    throw new ReusedId(`the id ${id} belongs to another transfer`)
  }
}

async function store({ db, accounts, transfers }: Ledger, id: string, transfer: Transfer) {
  await db.transaction(
    async tx => {
      // This write is first, so that a repeat fails here and not for lack of funds.
      await tx.collection(transfers).insert(transfer, { key: id })
      await tx.collection(accounts).update(transfer.payer, payer => {
        if (payer.cents < transfer.cents) throw new MissingFunds(`${payer.name} lacks the funds`)
        payer.cents -= transfer.cents
      })
      await tx.collection(accounts).update(transfer.payee, payee => {
        payee.cents += transfer.cents
      })
    },
    { requestId: id },
  )
}
