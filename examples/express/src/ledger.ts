// The models of the ledger, its collections, and the transfer between two accounts.

import type { Database } from 'blockdb'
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

/** Changes both balances and stores the transfer, or does nothing. Returns the key of the transfer. */
export function pay({ db, accounts, transfers }: Ledger, transfer: Transfer): Promise<string> {
  return db.transaction(async tx => {
    await tx.collection(accounts).update(transfer.payer, payer => {
      if (payer.cents < transfer.cents) throw new MissingFunds(`${payer.name} lacks the funds`)
      payer.cents -= transfer.cents
    })
    await tx.collection(accounts).update(transfer.payee, payee => {
      payee.cents += transfer.cents
    })
    return tx.collection(transfers).insert(transfer)
  })
}
