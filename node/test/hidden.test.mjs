// The stored fields that a model does not know.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { database } from './support/after.mjs'

const Address = z.object({ city: z.string() })
const Payment = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('card'), n: z.int().optional() }),
  z.object({ kind: z.literal('cash') }),
])
const Order = z.object({
  ship: Address,
  bill: Address,
  home: Address,
  past: z.array(Address),
  pay: Payment.optional(),
})

const ship = { city: 'Oslo', zip: '0150' }
const bill = { city: 'Bonn', zip: '53111' }
const home = { city: 'Rome' }
const past = [{ city: 'Bern', zip: '3000' }]
const whole = { ship, bill, home, past, pay: { kind: 'card', cvc: '1' }, secret: 's' }

/** Functions that change an order, and the stored fields that they change. */
const CHANGES = [
  [it => (it.ship = it.bill), { ship: { ...ship, city: 'Bonn' } }],
  [it => it.past.pop(), { past: [] }],
  [it => delete it.pay, { pay: undefined }],
  [it => (it.ship = { city: 'Moss' }), { ship: { ...ship, city: 'Moss' } }],
  [it => it.past.push({ city: 'Moss' }), { past: [...past, { city: 'Moss' }] }],
  [it => (it.past = structuredClone(it.past)), {}],
  [it => (it.pay = { kind: 'cash' }), { pay: { ...whole.pay, kind: 'cash' } }],
  [it => (it.pay = { kind: 'card', n: 2 }), { pay: { ...whole.pay, n: 2 } }],
]

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  async function open(t) {
    const db = await database(t, module)
    const stored = await db.createCollection('orders', { revisions: true })
    await stored.put('a', whole)
    return { db, stored, orders: db.collection('orders', Order) }
  }

  test(`unknown fields stay in their place (${name})`, async t => {
    const { db, stored, orders } = await open(t)
    const writes = [
      change => orders.update('a', change),
      change => db.transaction(tx => tx.collection(orders).update('a', change)),
      async change => {
        const record = await orders.get('a')
        change(record.document)
        await orders.put('a', record)
      },
    ]
    for (const write of writes) {
      for (const [change, changed] of CHANGES) {
        await stored.put('a', whole)
        await write(it => void change(it))
        const expected = JSON.parse(JSON.stringify({ ...whole, ...changed }))
        assert.deepEqual((await stored.get('a')).document, expected, `${change}`)
      }
    }
  })

  test(`an update with a model checks the revision that it expects (${name})`, async t => {
    const { stored, orders } = await open(t)
    const update = async expect => orders.update('a', () => {}, { expect })
    for (const expect of [0, 2])
      await assert.rejects(update(expect), { code: 'precondition_failed' })
    assert.equal((await update(1)).revision, 2)
    assert.deepEqual((await stored.get('a')).document, whole)
  })

  test(`a query with fields returns an unknown field only by its name (${name})`, async t => {
    const { db, orders } = await open(t)
    const cases = [
      ['ship', { ship: { city: 'Oslo' } }],
      [['past', 'pay'], { past: [{ city: 'Bern' }], pay: { kind: 'card' } }],
      [['ship', 'ship.zip', 'secret'], { ship, secret: 's' }],
      ['past.zip', { past: [{ zip: '3000' }] }],
    ]
    for (const [fields, expected] of cases) {
      const first = collection => collection.find({}, { fields }).first()
      assert.deepEqual((await first(orders)).document, expected)
      assert.deepEqual((await orders.page({}, { fields, limit: 1 })).records[0].document, expected)
      assert.deepEqual(
        (await db.transaction(tx => first(tx.collection(orders)))).document,
        expected,
      )
    }
  })

  test(`a part of a record can be inserted, but not stored as a revision (${name})`, async t => {
    const { db, stored } = await open(t)
    const part = await stored.find({}, { fields: 'ship' }).first()
    const run = (op, key) => db.run([{ op, collection: 'orders', key, document: part }])
    const revisions = [
      () => stored.put('a', part),
      () => stored.update('a', () => part),
      () => db.transaction(tx => tx.collection(stored).put('a', part)),
      () => run('put', 'a'),
    ]
    for (const write of revisions) await assert.rejects(async () => write(), /would lose/)
    await stored.insert(part, { key: 'b' })
    await stored.insertMany([['c', part]])
    await db.transaction(tx => tx.collection(stored).insert(part, { key: 'd' }))
    await run('insert', 'e')
    const documents = (await stored.scan().all()).map(record => record.document)
    assert.deepEqual(documents, [whole, ...Array(4).fill({ ship })])
  })
}

const Line = z.object({ s: z.string(), q: z.number().default(1) })
const Lines = z.array(Line)
const Sorted = Lines.overwrite(all => all.toSorted((one, other) => one.s.localeCompare(other.s)))
const Filtered = Lines.transform(all => all.filter(line => line.q > 0))
const Converted = z.array(z.object({ s: z.string().trim(), q: z.coerce.number() }))
const Nested = z.array(z.object({ to: Address }))
const Dated = z.array(Line.extend({ at: z.date(), data: z.instanceof(Uint8Array) }))

const line = (s, more) => ({ s, q: 1, note: `private ${s}`, ...more })
const [a, b, c] = ['a', 'b', 'c'].map(s => line(s))
const twin = line('a', { note: 'private twin' })
const plain = { s: 'a', q: 1 }
const dated = line('a', { at: new blockdb.Timestamp(5), data: Buffer.from('a') })
const same = lines => lines
const changeCopies = lines => lines.map(each => ({ ...each, q: 2 }))
const changeInPlace = lines => (lines[0].q++, lines)
const append = lines => [...lines, { s: 'z' }]
const appended = { s: 'z', q: 1 }
const loose = [{ ...a, s: ' a', q: '1' }]

/** The type of an array, its stored items, a change, and the result. A refused change has none. */
const ARRAYS = {
  'changed copies': [Lines, [a, b], changeCopies],
  'an item that is changed in place': [Lines, [a, b], changeInPlace],
  'copies with deeper fields': [Nested, [{ to: ship }], () => [{ to: home }]],
  'copies without unknown fields': [Lines, [plain], changeCopies, [{ s: 'a', q: 2 }]],
  'one of two equal items': [Lines, [a, twin], all => all.slice(1)],
  'removed items': [Lines, [a, b], lines => lines.slice(1), [b]],
  'reversed items': [Lines, [a, b], lines => lines.reverse(), [b, a]],
  'equal items': [Lines, [a, twin], append, [a, twin, appended]],
  'a model that sorts': [Sorted, [c, b], same, [c, b]],
  'a model that sorts, and a new item': [Sorted, [c, b], append, [c, b, appended]],
  'a model that sorts, and a removed item': [Sorted, [c, b], all => all.slice(1)],
  'a model that filters': [Filtered, [{ ...a, q: 0 }, b], same, [{ ...a, q: 0 }, b]],
  'a model that converts': [Converted, loose, same, loose],
  'a clone with a date and bytes': [Dated, [dated], structuredClone, [dated]],
}

for (const [name, [type, lines, change, expected]] of Object.entries(ARRAYS)) {
  test(`unknown fields in an array: ${name}`, async t => {
    const db = await database(t, blockdb)
    const stored = await db.createCollection('carts', { revisions: true })
    const carts = db.collection('carts', z.object({ lines: type }))
    const update = () => carts.update('a', cart => ({ lines: change(cart.lines) }))
    const put = record => {
      record.document.lines = change(record.document.lines)
      return carts.put('a', record)
    }
    const isRefused = expected === undefined
    for (const write of [update, put]) {
      await stored.put('a', { lines })
      const record = await carts.get('a')
      if (isRefused) {
        await assert.rejects(
          async () => write(record),
          error => {
            assert.equal(error.code, 'invalid_argument')
            assert.match(error.message, /the list "lines"/)
            return !error.message.includes('private')
          },
        )
      } else {
        await write(record)
      }
      assert.deepEqual((await stored.get('a')).document.lines, expected ?? lines)
    }
  })
}

test('a write is refused if a hidden field would undo its change', async t => {
  const db = await database(t, sync)
  const stored = db.createCollection('users', { revisions: true, schema: { type: 'object' } })
  const text = z.string().nullish()
  const renaming = [
    z.object({ name: text, old: text }).transform(({ old, name }) => ({ name: name ?? old })),
    z.preprocess(it => ({ ...it, name: it.name ?? it.old }), z.object({ name: text })),
  ]
  const refusal = { code: 'invalid_argument', message: /fields that it hides/ }
  for (const model of renaming) {
    const users = db.collection('users', z.object({ user: model }))
    stored.put('a', { user: { old: 'x' } })
    for (const change of [it => void delete it.user.name, it => void (it.user.name = null)]) {
      assert.throws(() => users.update('a', change), refusal)
      const record = users.get('a')
      change(record.document)
      assert.throws(() => users.put('a', record), refusal)
    }
    users.update('a', it => void (it.user.name = 'y'))
    assert.deepEqual(stored.get('a').document, { user: { name: 'y', old: 'x' } })
  }
})
