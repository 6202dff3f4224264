// `update` keeps the stored values of the fields that its function does not change.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { Float } from '../dist/float.js'
import { after } from './support/after.mjs'
import { picker } from './support/random.mjs'

const Line = z.object({ id: z.int(), weight: z.coerce.number(), at: z.coerce.date() })
const Order = z.object({
  n: z.int(),
  sizes: z.array(z.number()),
  first: Line,
  lines: z.array(Line),
})

/** Functions that change an order in place. */
const CHANGES = [
  () => {},
  it => void (it.n = 1),
  it => void (it.first = { ...it.first, id: 9 }),
  it => void (it.first = it.lines.pop()),
  it => void it.sizes.unshift(7),
  it => void it.lines.splice(1, 1),
  it => void (it.lines.reverse()[0].id = 9),
]

async function orders(t, module, options) {
  const db = await module.open(':memory:')
  after(t, () => db.close())
  return [db, await db.createCollection('orders', { revisions: true, ...options })]
}

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`only the changed values differ after an update (${name})`, async t => {
    const [db, stored] = await orders(t, module, { schema: { type: 'object' } })
    const pick = picker(7)
    const number = () => pick(12, new Float(12), new Float(-0), 1.5)
    const line = id => ({
      id,
      weight: pick(number(), '12'),
      at: pick(new blockdb.Timestamp(1000, 1 + id), '2026-01-01T01:00:00.000001+01:00'),
      hidden: number(),
    })
    for (const change of CHANGES) {
      for (const model of [undefined, Order, Order, Order]) {
        const sizes = [number(), number()]
        const document = { n: 0, sizes, first: line(0), lines: [1, 2, 3].map(line) }
        await stored.put('a', document)
        if (pick(false, true)) await db.collection('orders', model).update('a', change)
        else await db.transaction(tx => tx.collection('orders', model).update('a', change))
        change(document)
        await stored.put('a', document)
        assert.deepEqual((await stored.diffRevisions('a')).fields, [], String(change))
      }
    }
  })
}

test('a copy of the document changes nothing, and a new value is stored', async t => {
  const [, stored] = await orders(t, sync)
  const at = new blockdb.Timestamp(1000, 1)
  stored.put('a', {
    at,
    lines: [{ at, n: new Float(1) }],
    bytes: Buffer.from([1]),
    n: new Float(1),
  })
  const changed = change => {
    stored.update('a', change)
    return stored.diffRevisions('a').fields.map(each => each.field)
  }
  assert.deepEqual(
    changed(it => structuredClone(it)),
    [],
  )
  assert.deepEqual(
    changed(it => void (it.at = new blockdb.Timestamp(1000, 2))),
    ['at'],
  )
  assert.deepEqual(
    changed(it => void it.at.setTime(2000)),
    ['at'],
  )
  assert.deepEqual(
    changed(it => void it.bytes.fill(2)),
    ['bytes'],
  )
  assert.deepEqual(
    changed(it => void (it.n = '1')),
    ['n'],
  )
})

test('a stored value is replaced if it would change the meaning of a new one', async t => {
  const [db, stored] = await orders(t, sync)
  const Amount = z.preprocess(
    it => (it.unit === 'cent' ? it : { ...it, unit: 'cent', value: it.value * 100 }),
    z.object({ unit: z.string(), value: z.int(), weight: z.coerce.number() }),
  )
  stored.put('a', { unit: 'euro', value: 2, weight: '1' })
  db.collection('orders', Amount).update('a', it => void (it.value = 250))
  assert.deepEqual(stored.get('a').document, { unit: 'cent', value: 250, weight: '1' })
})
