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
  extra: z.any().optional(),
})

const ship = { city: 'Oslo', zip: '0150' }
const bill = { city: 'Bonn', zip: '53111' }
const home = { city: 'Rome' }
const past = [{ city: 'Bern', zip: '3000' }]
const whole = { ship, bill, home, past, pay: { kind: 'card', cvc: '1' }, secret: 's' }

/** Functions that change an order, and the stored fields that they change. */
const CHANGES = [
  [it => (it.ship = it.bill), { ship: bill }],
  [it => (it.ship = it.home), { ship: home }],
  [it => ([it.ship, it.bill] = [it.bill, it.ship]), { ship: bill, bill: ship }],
  [it => (it.ship = it.past.pop()), { ship: past[0], past: [] }],
  [it => it.past.unshift(it.ship), { past: [ship, ...past] }],
  [it => (it.extra = { old: it.ship }), { extra: { old: ship } }],
  [it => (it.ship = { city: 'Moss' }), { ship: { ...ship, city: 'Moss' } }],
  [it => it.past.push({ city: 'Moss' }), { past: [...past, { city: 'Moss' }] }],
  [it => (it.past = structuredClone(it.past)), {}],
  [it => (it.pay = { kind: 'cash' }), { pay: { kind: 'cash' } }],
  [it => (it.pay = { kind: 'card', n: 2 }), { pay: { ...whole.pay, n: 2 } }],
]

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  async function open(t) {
    const db = await database(t, module)
    const stored = await db.createCollection('orders', { revisions: true })
    await stored.put('a', whole)
    return { db, stored, orders: db.collection('orders', Order) }
  }

  test(`unknown fields stay with their object (${name})`, async t => {
    const { db, stored, orders } = await open(t)
    await stored.setSchema({ type: 'object' })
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
        assert.deepEqual((await stored.get('a')).document, { ...whole, ...changed }, `${change}`)
      }
    }
  })

  test(`an update keeps unknown fields that are older than the schema (${name})`, async t => {
    const { db, stored, orders } = await open(t)
    await stored.put('b', whole)
    await stored.setSchema({ type: 'object' })
    await orders.update('a', () => {})
    await db.transaction(tx => tx.collection(orders).update('b', () => {}))
    for (const key of 'ab') assert.deepEqual((await stored.get(key)).document, whole)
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
const Optional = z.array(z.object({ a: z.int().optional(), b: z.int().optional() }))
const SortedByA = Optional.overwrite(all => all.toSorted((x, y) => (x.a ?? 0) - (y.a ?? 0)))
const Nested = z.array(z.object({ to: Address }))
const Dated = z.array(Line.extend({ at: z.date(), data: z.instanceof(Uint8Array) }))

const line = (s, more) => ({ s, q: 1, note: `private ${s}`, ...more })
const [a, b, c] = ['a', 'b', 'c'].map(s => line(s))
const twin = line('a', { note: 'private twin' })
const plain = { s: 'a', q: 1 }
const dated = line('a', { at: new blockdb.Timestamp(5), data: Buffer.from('a') })
const same = lines => lines
const changeCopies = lines => lines.map(each => ({ ...each, q: 2 }))
const append = lines => [...lines, { s: 'a' }]

/** The type of an array, its stored items, a change, and the result or the message of the refusal. */
const ARRAYS = {
  'changed copies': [Lines, [a, b], changeCopies, /"lines".*\(note\); change the item in place/],
  'copies with deeper fields': [Nested, [{ to: ship }], () => [{ to: home }], /\(to\.zip\)/],
  'copies without unknown fields': [Lines, [plain], changeCopies, [{ s: 'a', q: 2 }]],
  'a copy of one of two equal items': [Lines, [a, twin], all => [{ ...all[1] }], /\(note\)/],
  'removed items': [Lines, [a, b], lines => lines.slice(1), [b]],
  'equal items': [Lines, [a, twin], append, [a, twin, plain]],
  'a model that sorts a read': [Sorted, [c, b], same, [b, c]],
  'a model that sorts a write': [Sorted, [b, c], append, [plain, b, c]],
  'a model that sorts equal items': [Sorted, [b, a, twin], same, /"lines".*\(note\); use a model/],
  'equal items without unknown fields': [Sorted, [b, plain, plain], same, [plain, plain, b]],
  'a model that sorts by an optional field': [
    SortedByA,
    [
      { a: 1, x: 1 },
      { b: 1, x: 2 },
    ],
    same,
    [
      { b: 1, x: 2 },
      { a: 1, x: 1 },
    ],
  ],
  'a model that filters': [Filtered, [line('a', { q: 0 }), b], same, [b]],
  'a model that converts': [
    Converted,
    [
      { ...a, s: ' a', q: '1' },
      { ...b, s: ' b', q: '1' },
    ],
    same,
    [a, b],
  ],
  'a clone with a date and bytes': [Dated, [dated], structuredClone, [dated]],
}

for (const [name, [type, lines, change, expected]] of Object.entries(ARRAYS)) {
  test(`unknown fields in an array: ${name}`, async t => {
    const db = await database(t, blockdb)
    const stored = await db.createCollection('carts', {
      revisions: true,
      schema: { type: 'object' },
    })
    const carts = db.collection('carts', z.object({ lines: type }))
    const update = () => carts.update('a', cart => ({ lines: change(cart.lines) }))
    const put = record => {
      record.document.lines = change(record.document.lines)
      return carts.put('a', record)
    }
    const isRefused = expected instanceof RegExp
    for (const write of [update, put]) {
      await stored.put('a', { lines })
      const record = await carts.get('a')
      if (isRefused) {
        await assert.rejects(
          async () => write(record),
          error => {
            assert.equal(error.code, 'invalid_argument')
            assert.match(error.message, expected)
            return !error.message.includes('private')
          },
        )
      } else {
        await write(record)
      }
      // An update keeps an unchanged list as it is stored.
      const isKept = isRefused || (write === update && change === same)
      assert.deepEqual((await stored.get('a')).document.lines, isKept ? lines : expected)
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
  const refusal = { code: 'invalid_argument', message: /hides \(old\); remove the old field/ }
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
