// Stored revisions that the model of today refuses.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { database } from './support/after.mjs'

const Customer = z.object({ name: z.string(), city: z.string() })
const REFUSAL = { name: 'ZodError', message: /in the record "a" of "customers".*without a model/s }

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`only the document of a refused revision throws (${name})`, async t => {
    const db = await database(t, module)
    const stored = await db.createCollection('customers', { revisions: true })
    await stored.put('a', { name: 'Ada' })
    await stored.put('b', { name: 'Bo', city: 'Oslo' })
    const customers = db.collection('customers', Customer)
    const inTransaction = read => db.transaction(tx => read(tx.collection(customers)).all())
    const results = [
      await customers.changes().all(),
      (await customers.page({}, { sort: '$key' })).records,
      await customers.find({}, { sort: '$key' }).all(),
      await customers.scan().all(),
      await customers.getMany(['a', 'b']),
      await inTransaction(own => own.scan()),
      await inTransaction(own => own.find({}, { sort: '$key' })),
    ]
    for (const [refused, valid] of results) {
      assert.deepEqual([refused.key, refused.revision, valid.document.city], ['a', 1, 'Oslo'])
      assert.throws(() => refused.document, REFUSAL)
      assert.throws(() => JSON.stringify(refused), REFUSAL)
      await assert.rejects(async () => stored.put('c', refused), REFUSAL)
    }

    const singleReads = [
      own => own.get('a'),
      own => own.findOne({ name: 'Ada' }),
      own => own.update('a', () => {}),
    ]
    for (const read of singleReads) {
      await assert.rejects(async () => read(customers), REFUSAL)
      await assert.rejects(
        async () => db.transaction(tx => read(tx.collection(customers))),
        REFUSAL,
      )
    }

    const [repaired] = await customers.history('a')
    repaired.document = { name: 'Ada', city: 'Ulm' }
    await customers.put('a', repaired)
    const [first, second] = await customers.history('a')
    assert.throws(() => first.document, REFUSAL)
    assert.equal(second.document.city, 'Ulm')
  })

  test(`a write returns its document if a newer schema adds a default (${name})`, async t => {
    const db = await database(t, module)
    const start = model => {
      const options = { schema: z.toJSONSchema(model), revisions: true, ifNotExists: true }
      return db.createCollection('payments', model, options)
    }
    const Payment = z.strictObject({ cents: z.int() })
    const old = await start(Payment)
    await old.put('early', { cents: 1 })
    await start(Payment.extend({ currency: z.string().default('EUR') }))
    const records = [
      await old.insert({ cents: 5 }),
      await old.put('a', { cents: 5 }),
      await old.getOrInsert('b', { cents: 5 }),
      await old.update('c', () => {}, { default: { cents: 5 } }),
    ]
    for (const { key, document } of records) {
      assert.deepEqual(document, { cents: 5 })
      const stored = await db.collection('payments').get(key)
      assert.deepEqual(stored.document, { cents: 5, currency: 'EUR' })
    }
    // An older record has the default too.
    await assert.rejects(async () => old.get('early'), /Unrecognized key/)
  })
}
