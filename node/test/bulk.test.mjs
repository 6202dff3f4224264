// Bulk inserts: the sources of items, and the handling of refused items.

import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate } from 'node:timers/promises'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { database } from './support/after.mjs'

const numbers = count => Array.from({ length: count }, (_, n) => ({ n }))
const bad = new Map()

for (const [name, module] of Object.entries({ async: blockdb, sync })) {
  const collection = async t => (await database(t, module)).createCollection('events')

  test(`arrays, sets and generators are taken, with keys or without, ${name}`, async t => {
    const events = await collection(t)
    function* pairs() {
      for (let n = 0; n < 2500; n++) yield [`k${n}`, { n }]
    }
    assert.equal((await events.insertMany(pairs())).inserted, 2500)
    assert.equal((await events.insertMany(new Set(numbers(3)))).inserted, 3)
    assert.equal((await events.insertMany([])).inserted, 0)
    assert.equal((await events.get('k2499')).document.n, 2499)
    assert.equal(await events.count(), 2503)
  })

  test(`what cannot be a document ends the insert, and nothing of its batch is kept, ${name}`, async t => {
    const events = await collection(t)
    const items = numbers(3000).map((item, n) => (n === 2100 ? { n: bad } : item))
    const detail =
      'field n: a Map is not a document value; write Object.fromEntries(map); it is item 2100, 2000 items were inserted before'
    await assert.rejects(async () => events.insertMany(items), { code: 'invalid_argument', detail })
    assert.equal(await events.count(), 2000)
  })

  test(`refused items are left out if that is asked for, ${name}`, async t => {
    const events = await collection(t)
    const items = [['a', { n: 1 }], ['b', { n: bad }], ['a', { n: 2 }], { n: 3 }, 7, [5, {}]]
    const { inserted, rejected, errors } = await events.insertMany(items, { onError: 'skip' })
    assert.deepEqual([inserted, rejected], [2, 4])
    assert.deepEqual(
      errors.map(({ index, code }) => [index, code]),
      [
        [1, 'invalid_argument'],
        [2, 'duplicate_key'],
        [4, 'invalid_argument'],
        [5, 'invalid_argument'],
      ],
    )
    assert.match(errors[0].detail, /Map/)
    assert.match(errors[3].detail, /a key must be a string/)
  })

  test(`if the source fails, what it gave before is inserted, ${name}`, async t => {
    const events = await collection(t)
    const failure = new Error('the source')
    function* failing() {
      yield* numbers(1234)
      throw failure
    }
    await assert.rejects(
      async () => events.insertMany(failing()),
      error => error === failure,
    )
    assert.equal(await events.count(), 1234)
  })

  test(`a missing collection and wrong options are errors, ${name}`, async t => {
    const db = await database(t, module)
    await assert.rejects(async () => db.collection('nothing').insertMany(numbers(5000)), {
      code: 'collection_not_found',
    })
    for (const items of [undefined, null, 5, {}]) {
      await assert.rejects(async () => db.collection().insertMany(items), {
        code: 'invalid_argument',
      })
    }
    await assert.rejects(async () => db.collection().insertMany([], { onError: 'ignore' }), {
      code: 'invalid_argument',
    })
  })
}

test('streams are taken, no faster than the database goes', async t => {
  const events = await (await database(t, blockdb)).createCollection('events')
  async function* slow() {
    for (let n = 0; n < 3000; n++) {
      if (n % 500 === 0) await setImmediate()
      yield { n, text: 'x'.repeat(500) }
    }
  }
  assert.equal((await events.insertMany(slow(), { batch: 100 })).inserted, 3000)
})

test('an aborted insert has kept whole batches', async t => {
  const events = await (await database(t, blockdb)).createCollection('events')
  const controller = new AbortController()
  let returned = false
  async function* endless() {
    try {
      for (let n = 0; ; n++) {
        if (n === 20_000) controller.abort()
        yield { n }
      }
    } finally {
      returned = true
    }
  }
  await assert.rejects(events.insertMany(endless(), { signal: controller.signal }), {
    code: 'ABORT_ERR',
  })
  assert.ok(returned)
  const seen = await events.scan().all()
  assert.equal(seen.length % 1000, 0)
})

test('a batch can be emptied while it is inserted', async t => {
  const events = await (await database(t, blockdb)).createCollection('events')
  const [array, map] = [numbers(3), new Map([['a', {}]])]
  const inserts = [events.insertMany(array), events.insertMany(map)]
  array.length = 0
  map.clear()
  await Promise.all(inserts)
  assert.equal(await events.count(), 4)
})
