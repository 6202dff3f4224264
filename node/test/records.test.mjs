// Records as plain data, and as the documents of writes.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { database } from './support/after.mjs'

const Order = z.object({
  cents: z.number(),
  note: z.string().optional(),
  payer: z.object({ name: z.string() }).optional(),
  lines: z.array(z.object({ n: z.number() })),
})

const whole = {
  cents: 5,
  note: 'soon',
  secret: 's',
  payer: { name: 'ada', card: 'c' },
  lines: [1, 2, 3].map(n => ({ n, cost: 10 * n })),
}

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`each write stores the whole document of a record (${name})`, async t => {
    const db = await database(t, module)
    const stored = await db.createCollection('orders', { revisions: true })
    const orders = db.collection('orders', Order)
    await stored.put('a', whole)
    for (const source of [stored, orders]) {
      const record = await source.get('a')
      for (const target of [stored, orders]) {
        await target.insert(record)
        await target.put('a', record)
        await target.update('a', () => record)
        await target.insertMany([record, [undefined, record]])
        await db.transaction(tx => tx.collection(target).insertMany([record]))
        await db.transaction(tx => tx.collection(target).put('a', record))
      }
      await db.run([{ op: 'insert', collection: 'orders', document: record }])
    }
    const documents = (await stored.changes().all()).map(record => record.document)
    assert.deepEqual(documents, Array(31).fill(whole))
  })

  test(`an update keeps unknown fields, and adds none (${name})`, async t => {
    const db = await database(t, module)
    const stored = await db.createCollection('orders', { revisions: true })
    const orders = db.collection('orders', Order)
    const change = order => {
      const [first, second, third] = order.lines
      third.added = 1
      delete order.note
      return {
        ...order,
        added: 1,
        secret: 'new',
        lines: [third, { n: 9, added: 1 }, { ...first }, second],
      }
    }
    const lines = [{ n: 3, cost: 30 }, { n: 9 }, { n: 1, cost: 10 }, { n: 2, cost: 20 }]
    const kept = { cents: 5, secret: 's', payer: whole.payer, lines }
    await stored.put('a', whole)
    await orders.update('a', change)
    assert.deepEqual((await stored.get('a')).document, kept)

    // The updates read uncommitted writes.
    const tx = await db.begin()
    await tx.collection(stored).put('b', whole)
    await tx.collection(orders).update('b', change)
    await tx.collection(orders).update('b', order => void delete order.payer)
    await tx.commit()
    assert.deepEqual((await stored.get('b')).document, { cents: 5, secret: 's', lines })
  })
}

test('a write of a record has the changes of the program, and the fields that its model hides', async t => {
  const db = await database(t, sync)
  const stored = db.createCollection('orders', { revisions: true })
  const orders = db.collection('orders', Order)
  stored.put('a', whole)
  const record = orders.get('a')
  const [first, second, third] = record.document.lines
  record.document = {
    cents: 6,
    payer: { name: 'bob' },
    lines: [third, { n: 9 }, { ...first }, second],
  }
  orders.put('a', record)
  assert.deepEqual(stored.get('a').document, {
    cents: 6,
    secret: 's',
    payer: { name: 'bob', card: 'c' },
    lines: [{ n: 3, cost: 30 }, { n: 9 }, { n: 1, cost: 10 }, { n: 2, cost: 20 }],
  })
  delete record.document.payer
  orders.put('a', record)
  assert.equal(stored.get('a').document.payer, undefined)
  record.document.cents = 'many'
  assert.throws(() => orders.put('a', record), z.ZodError)
})

test('another model converts the values of a record, and keeps its other fields', async t => {
  const db = await database(t, sync)
  const record = db.collection().insert({ ...whole, cents: '5' })
  const converting = db.collection('default', Order.extend({ cents: z.coerce.number() }))
  const { key } = converting.insert(record)
  assert.deepEqual(db.collection().get(key).document, whole)
})

test('a record keeps a masked value, and a time that is changed in place', async t => {
  const db = await database(t, sync)
  const stored = db.createCollection('cards', { revisions: true })
  const number = z.string().transform(text => `****${text.slice(-4)}`)
  const cards = db.collection('cards', z.object({ number, at: z.coerce.date() }))
  stored.put('a', { number: '41111', at: new Date(1) })
  const record = cards.get('a')
  record.document.at.setTime(2)
  cards.put('a', record)
  assert.deepEqual(stored.get('a').document, { number: '41111', at: new blockdb.Timestamp(2) })
})

test('a record is plain data, and a document with its fields stays a document', async t => {
  const db = await database(t, sync)
  const stored = db.createCollection('orders')
  const { key } = stored.insert(whole)
  const record = db.collection('orders', Order).get(key)
  assert.deepEqual(record, { ...record })
  assert.deepEqual(Reflect.ownKeys(record), Object.keys(record))
  assert.deepEqual(Reflect.ownKeys(record.document), ['cents', 'note', 'payer', 'lines'])
  assert.deepEqual(stored.insert({ ...record }).document, { ...record })

  const big = db.collection('orders', z.object({ cents: z.coerce.bigint() })).get(key)
  assert.equal(JSON.stringify(big.document), '{"cents":"5"}')
})

test('a write that would lose a field or a change is refused', async t => {
  const db = await database(t, sync)
  const stored = db.createCollection('users', { revisions: true })
  stored.put('a', { login: 'ada', hash: 'h' })
  const part = stored.find({}, { fields: 'login' }).first()
  assert.throws(() => stored.put('a', part), /would lose its other fields/)

  class User {
    #hash
    constructor({ login, hash }) {
      this.login = login
      this.#hash = hash
    }
    get hash() {
      return this.#hash
    }
  }
  const users = db.collection('users', { parse: value => new User(value) })
  assert.throws(() => users.update('a', () => {}), /field hash of the model would not be stored/)

  const renaming = db.collection('users', { parse: it => ({ name: it.login ?? it.name }) })
  const renamed = renaming.get('a')
  renamed.document.name = 'bob'
  assert.throws(() => renaming.put('a', renamed), /fields that it hides/)
  assert.equal(stored.history('a').length, 1)
})

test('the classes are values', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    assert.ok(db instanceof module.Database)
    assert.ok(db.collection() instanceof module.Collection)
    await db.transaction(tx => {
      assert.ok(tx instanceof module.Transaction)
      assert.ok(tx.collection() instanceof module.TransactionCollection)
    })
  }
})
