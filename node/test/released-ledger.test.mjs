// The transfer that the manual of 0.3 shows. `tests/manual` has the excerpt.

import assert from 'node:assert/strict'
import test from 'node:test'
import { open } from 'blockdb'

class MissingFunds extends Error {}

async function store({ db, accounts, transfers }, id, transfer) {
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

test('the transfer of the released manual is stored once', async t => {
  const db = await open(':memory:')
  t.after(() => db.close())
  const accounts = await db.createCollection('accounts', { revisions: true })
  const ledger = { db, accounts, transfers: await db.createCollection('transfers') }
  for (const name of ['ada', 'bo']) await accounts.put(name, { name, cents: 10 })
  const transfer = { payer: 'ada', payee: 'bo', cents: 7 }
  await store(ledger, 't-1', transfer)
  await assert.rejects(store(ledger, 't-1', transfer), { code: 'duplicate_key' })
  await assert.rejects(store(ledger, 't-2', transfer), MissingFunds)
  const records = await accounts.getMany(['ada', 'bo'])
  const balances = records.map(record => record.document.cents)
  assert.deepEqual(balances, [3, 17])
})
