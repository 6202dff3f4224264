// What programs write again and again: changing a record, inserting it unless it exists, and documents with a model.

import assert from 'node:assert/strict'
import test from 'node:test'
import { open } from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { folder } from './support/after.mjs'
import { waitUntil } from './support/waiting.mjs'

test('concurrent updates take turns and run their function once', async t => {
  const db = await open(await folder(t))
  const counters = await db.createCollection('counters', { revisions: true })
  let runs = 0
  const add = counter => {
    runs++
    counter.n++
  }
  const keys = Array.from({ length: 60 }, (_, n) => `c${n % 3}`)
  await Promise.all(keys.map(key => counters.update(key, add, { default: { n: 0 } })))
  assert.deepEqual(
    (await counters.scan().all()).map(record => record.document.n),
    [20, 20, 20],
  )
  assert.ok(runs < 70, `${runs}`)
  assert.equal((await counters.findOne({ n: 20 }, { sort: '$key' })).key, 'c0')
  assert.equal((await counters.getOrInsert('c0', { n: 5 })).document.n, 20)
  const last = tx => tx.collection('counters').findOne({ n: 20 }, { sort: '-$key' })
  assert.equal((await db.transaction(last)).key, 'c2')
  await assert.rejects(counters.update('none', add), { code: 'not_found' })
  await assert.rejects(counters.update('c0', { $set: { n: 1 } }), /update needs a function/)
  await assert.rejects(
    counters.update('c0', it => it.n++),
    { code: 'invalid_argument' },
  )
  await db.close()
})

test('a model checks and completes documents', async t => {
  const db = sync.open(await folder(t))
  const parse = value => {
    if (typeof value.user !== 'string') throw new TypeError('user must be a string')
    return { role: 'guest', ...value }
  }
  const users = db.collection('default', { parse })
  db.collection().insert({ user: 'ada' }, { key: 'u-1' })
  assert.deepEqual(users.get('u-1').document, { role: 'guest', user: 'ada' })
  assert.throws(() => users.insert({ user: 5 }), TypeError)
  assert.deepEqual(users.find({}, { fields: 'role' }).all()[0].document, {})
  db.close()
})

for (const [name, module] of Object.entries({ blockdb: { open }, 'blockdb/sync': sync })) {
  test(`all writes and reads use a type of zod (${name})`, async t => {
    const db = await module.open(':memory:')
    t.after(() => db.close())
    const User = z.object({ user: z.string(), role: z.string().default('guest') })
    const stored = await db.createCollection('users', { revisions: true })
    const users = db.collection('users', User)
    await assert.rejects(async () => users.insert({ user: 5 }), z.ZodError)

    // A refused item ends a bulk insert like one that breaks a schema: its batch is not stored.
    const items = [['a', { user: 'ada' }], ['b', { user: 5 }], { user: 'cy', password: 'x' }]
    const refused = { code: 'invalid_argument', message: /model refuses.*it is item 1,/s }
    await assert.rejects(async () => users.insertMany(items), refused)
    assert.equal(await users.count(), 0)
    const { inserted, errors } = await users.insertMany(items, { onError: 'skip' })
    assert.deepEqual([inserted, errors.map(error => error.index)], [2, [1]])
    assert.deepEqual((await stored.findOne({ user: 'cy' })).document, { role: 'guest', user: 'cy' })

    await assert.rejects(async () => users.update('a', it => ({ ...it, role: 5 })), z.ZodError)
    const { records } = await users.page({ user: 'ada' }, { limit: 1, fields: 'role' })
    assert.deepEqual(records[0].document, { role: 'guest' })
  })
}

test('a model that would refuse or change its own result stores nothing', async t => {
  const db = await open(':memory:')
  t.after(() => db.close())
  const prices = await db.createCollection(
    'prices',
    z.object({ cents: z.number().transform(euros => euros * 100) }),
    { revisions: true },
  )
  await assert.rejects(prices.insert({ cents: 12 }), /changes its own result/)
  await assert.rejects(prices.insertMany([{ cents: 12 }]), /changes its own result/)
  const strict = db.collection('prices', z.object({ cents: z.bigint() }))
  await assert.rejects(strict.put('a', { cents: 5n }), /z\.coerce\.bigint/)
  assert.equal(await prices.count(), 0)

  const coerced = db.collection('prices', z.object({ cents: z.coerce.bigint(), at: z.date() }))
  assert.equal((await coerced.put('a', { cents: 5n, at: new Date() })).document.cents, 5n)
})

test('the items of a stream are stored while it waits', async t => {
  const db = await open(':memory:')
  t.after(() => db.close())
  const log = await db.createCollection('log')
  async function* lines() {
    for (let n = 0; n < 1006; n++) {
      if (n === 3 || n === 1003) {
        await waitUntil(`${n} items are stored`, async () => (await log.count()) >= n)
      }
      yield [`l-${n}`, { n }]
    }
  }
  assert.equal((await log.insertMany(lines())).inserted, 1006)
  const items = [['l-1', { n: 1 }], ['l-2', {}], { n: NaN }, { text: 'x'.repeat(17 << 20) }]
  const { causes } = await log.insertMany(items, { onError: 'skip' })
  assert.deepEqual(
    causes.map(({ cause, count }) => `${cause} ${count}`),
    ['duplicate_key 1', 'identical 1', 'invalid_argument 1', 'too_large 1'],
  )
})

test('a refused item or a signal ends an insert whose stream is quiet', async t => {
  const db = await open(':memory:')
  t.after(() => db.close())
  const log = await db.createCollection('log')
  await log.insert({}, { key: 'a' })
  async function* quietAfter(item) {
    yield item
    await new Promise(() => {})
  }
  // The timers of a quiet insert do not keep a program alive.
  const alive = setInterval(() => {}, 1000)
  t.after(() => clearInterval(alive))
  await assert.rejects(log.insertMany(quietAfter(['a', { n: 1 }])), { code: 'duplicate_key' })
  const signal = AbortSignal.timeout(50)
  await assert.rejects(log.insertMany(quietAfter({}), { signal }), { name: 'AbortError' })
})
