// Every argument has an effect or is refused, and a transaction is whole whatever its function does.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { line } from '../dist/direct.js'
import { root } from '../dist/native.js'
import { database } from './support/after.mjs'

const INVALID = { code: 'invalid_argument' }

/** The valid arguments before the options, for the operations that have some. */
const LEADING = [
  [
    [],
    'collections changes watch verify stats archive erasures encryption encrypt rotateMasterKey',
  ],
  [
    [],
    'expire verifierKey begin scan aggregate seal checkpoint scanVerified describe indexes holds',
  ],
  [[{}], 'insert find page explain count proveFind findVerified countVerified configure setSchema'],
  [[[]], 'run insertMany getMany'],
  [[1], 'block due'],
  [[1, 1], 'consistency'],
  [['k', {}], 'put'],
  [['k', 'k'], 'createIndex importFiles previewImport exportFile'],
]

test('no operation of the engine ignores its options', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events', { revisions: true })
  const tx = await db.begin()
  const owners = { database: db, collection: events, transaction: tx.collection('events') }
  const paths = line.ask({ handle: root, operation: 'operations' }, it => JSON.parse(it.value()))
  let tried = 0
  for (const [on, snake] of paths.map(path => path.split('.'))) {
    const name = snake.replace(/_(.)/g, (_, letter) => letter.toUpperCase())
    if (on === 'transaction' && ['commit', 'rollback', 'again'].includes(name)) continue
    const [leading] = LEADING.find(([, names]) => names.split(' ').includes(name)) ?? [['k']]
    for (const options of [1, { nonsense: 1 }]) {
      const call = async () => {
        const result = await owners[on][name](...leading, options)
        await (result?.started ?? result?.first?.())
      }
      await assert.rejects(call, { ...INVALID, message: /options must|nonsense/ }, `${on}.${name}`)
      tried++
    }
  }
  assert.ok(tried > 100)
  await tx.rollback()
})

test('forms from other libraries are obeyed or refused', async t => {
  const db = await database(t, blockdb)
  const people = await db.createCollection('people', { revisions: true })
  await people.put('ada', { name: 'Ada' })
  await assert.rejects(people.aggregate({}, { by: 'name' }), /aggregate\(\{ filter/)
  await assert.rejects(people.find({}, { cursor: 'x' }).all(), /only page/)
  await assert.rejects(people.find({}, { sort: { n: -1 } }).all(), /'-a'/)
  await assert.rejects(
    db.run([{ op: 'get', collection: 'people', key: 'ada', revision: 1 }]),
    INVALID,
  )
  await assert.rejects(
    people.update('ada', () => {}, { expect: 7 }),
    { code: 'precondition_failed' },
  )
  await assert.rejects(
    people.update('ada', () => {}, { signal: AbortSignal.abort() }),
    { name: 'AbortError' },
  )
  await assert.rejects(
    people.update('ada', it => (it.address = { name: 'home' })),
    /changed its argument/,
  )
  const copied = await people.update('ada', it => ((it.n = 1), { ...it, m: 2 }), { expect: 1 })
  assert.deepEqual(copied.document, { name: 'Ada', n: 1, m: 2 })
})

test('arguments that ask for nothing are accepted', async t => {
  const people = await (await database(t, blockdb)).createCollection('people')
  await people.insertMany([['ada', {}]], { timeoutMs: 30_000 })
  assert.equal((await people.get('ada', false)).key, 'ada')
  assert.equal((await people.find({}, { cursor: null }).all()).length, 1)
  assert.equal((await people.aggregate({}, undefined))[0].count, 1)
})

test('a function that is not finished commits nothing', async t => {
  const [direct, db] = [await database(t, sync), await database(t, blockdb)]
  const entries = direct.createCollection('entries', { revisions: true })
  const pay = async tx => {
    await tx.collection('entries').insert({ debit: 5 })
    await tx.collection('entries').insert({ credit: 5 })
  }
  assert.throws(() => direct.transaction(pay), /cannot wait for an async function/)
  assert.throws(() => entries.update('k', async () => ({}), { default: {} }), /async function/)
  const others = await db.createCollection('entries')
  await assert.rejects(
    db.transaction(tx => void pay(tx).catch(() => {})),
    /await each call/,
  )
  assert.deepEqual([entries.count(), await others.count()], [0, 0])
})

test('a transaction takes the model of a handle, and a read names the record', async t => {
  const db = await database(t, blockdb)
  const orders = await db.createCollection('orders', z.object({ cents: z.number() }))
  await assert.rejects(
    db.transaction(tx => tx.collection(orders).insert({ cents: '5' })),
    /number/,
  )
  await db.collection('orders').insert({}, { key: 'o-1' })
  const [refused] = await orders.scan().all()
  assert.throws(() => refused.document, /in the record "o-1" of "orders"/)
})

test('a plain date includes its whole millisecond', async t => {
  const events = (await database(t, sync)).collection()
  for (let count = 1; count <= 20; count++) {
    const asOf = new Date(events.insert({}).timestamp.getTime())
    assert.equal(events.count({}, { asOf }), count)
  }
})
