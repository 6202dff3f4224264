// Lazy results of a transaction's function: the same values as outside, and no silent partial commit.

import assert from 'node:assert/strict'
import { EventEmitter, on } from 'node:events'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'

const ITEMS_MAX = 10_000

function* syncSteps(count, step) {
  for (let n = 0; n < count; n++) yield step(n)
  return 'end'
}

async function* asyncSteps(count, step) {
  return yield* syncSteps(count, step)
}

/** Returns the next items. After the last item, the list has the generator's return value. */
async function take(generator, count = Infinity) {
  const values = []
  while (values.length < count) {
    const { value, done } = await generator.next()
    values.push(value)
    if (done) break
  }
  return values
}

async function openNotes(t, module) {
  const db = await module.open(':memory:')
  t.after(() => db.close())
  return { db, notes: await db.createCollection('notes') }
}

for (const { name, module, steps } of [
  { name: 'blockdb', module: blockdb, steps: asyncSteps },
  { name: 'blockdb/sync', module: sync, steps: syncSteps },
]) {
  test(`a generator has its values, and its writes are committed (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const containers = {
      alone: { wrap: it => it, unwrap: result => result },
      array: { wrap: it => Object.freeze([1, it]), unwrap: result => result[1] },
      twice: { wrap: it => [it, it], unwrap: result => result[1] },
    }
    for (const [container, { wrap, unwrap }] of Object.entries(containers)) {
      const keyOf = n => `${container}-${n}`
      const write = tx => n => tx.collection(notes).insert({}, { key: keyOf(n) })
      const functions = [
        () => syncSteps(3, keyOf),
        () => steps(3, keyOf),
        tx => steps(3, write(tx)),
      ]
      for (const make of functions) {
        const result = await db.transaction(tx => wrap(make(tx)))
        assert.deepEqual(await take(unwrap(result)), [keyOf(0), keyOf(1), keyOf(2), 'end'])
      }
    }
    assert.equal(await notes.count(), 9)
  })

  test(`the rest stays lazy and cannot use the transaction (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const usesTransaction = n => n === 0 || n === 2 * ITEMS_MAX
    const result = await db.transaction(tx =>
      steps(Infinity, n => (usesTransaction(n) ? tx.collection(notes).count() : n)),
    )
    assert.deepEqual(await take(result, 2 * ITEMS_MAX), [...Array(2 * ITEMS_MAX).keys()])
    await assert.rejects(take(result, 1), { name: 'BlockDBError' })
  })

  test(`a generator that writes is committed as a whole or not at all (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const writeEvery1000th = count => tx =>
      steps(count, n => n % 1000 || tx.collection(notes).insert({}))
    const tooLong = writeEvery1000th(ITEMS_MAX + 1)
    await assert.rejects(async () => db.transaction(tooLong), /more than 10,000 items/)
    const nested = tx => steps(1, () => steps(1, () => tx.collection(notes).insert({})))
    await assert.rejects(async () => db.transaction(nested), /yields generators/)
    assert.equal(await notes.count(), 0)
    await db.transaction(writeEvery1000th(ITEMS_MAX))
    assert.equal(await notes.count(), 10)
  })

  test(`a generator that cannot use the transaction is not read (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const generator = steps(1, assert.fail)
    for (const body of [() => generator, _ => generator, _ => [generator]]) {
      assert.equal([await db.transaction(body)].flat()[0], generator)
    }
  })

  test(`other iterators are returned unchanged (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const feed = notes.watch()
    const wrapped = { generator: steps(1, assert.fail) }
    for (const value of [feed, on(new EventEmitter(), 'never'), [1].values(), wrapped]) {
      assert.equal(await db.transaction(() => value), value)
    }
  })

  test(`an error or unfinished work in a generator rolls back (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const twice = tx => steps(2, () => tx.collection(notes).insert({}, { key: 'a' }))
    await assert.rejects(async () => db.transaction(twice), { code: 'duplicate_key' })
    const pending = tx => syncSteps(1, () => new Promise(() => tx))
    await assert.rejects(async () => db.transaction(pending), /may use the transaction/)
    const unread = tx => steps(1, () => tx.collection(notes).scan())
    await assert.rejects(async () => db.transaction(unread), /unread query/)
    assert.equal(await notes.count(), 0)
  })

  test(`a conflict while reading runs the function again (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    let attempt = 0
    const write = tx => n => {
      if (attempt === 1 && n === 1) throw new module.BlockDBError('conflict', 'try again')
      return tx.collection(notes).insert({}, { key: `${attempt}-${n}` })
    }
    const [numbers, keys] = await db.transaction(tx => {
      attempt++
      return [steps(2, n => n), steps(2, write(tx))]
    })
    assert.deepEqual(await take(numbers), [0, 1, 'end'])
    assert.deepEqual(await take(keys), ['2-0', '2-1', 'end'])
    assert.equal(await notes.count(), 2)
  })

  test(`a generator that was read can be closed, and receives no value (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const source = steps(Infinity, n => n)
    const endless = await db.transaction(tx => tx && source)
    await endless.next()
    await endless.return()
    assert.equal((await source.next()).done, true)

    const short = await db.transaction(tx => steps(2, () => tx.id))
    await short.next()
    await assert.rejects(async () => short.next(1), /cannot receive a value/)
  })
}

test('a function that finishes its calls returns its generator unread', async t => {
  const { db, notes } = await openNotes(t, blockdb)
  const generator = asyncSteps(1, assert.fail)
  const save = (tx, key) => tx.collection(notes).insert({}, { key })
  const functions = [
    async tx => {
      const own = tx.collection(notes)
      await own.insert({})
      // The query of tx is read here.
      await tx.collection(notes).find().all()
      return [tx.id, generator]
    },
    async tx => [await save(tx, 'a'), generator],
    async tx => {
      const documents = [1, 2].map(n => ({ n }))
      await tx.collection(notes).insertMany(documents)
      return [await save(tx, 'b'), generator]
    },
  ]
  for (const body of functions) {
    assert.equal((await db.transaction(body))[1], generator, String(body))
  }
})

test('a generator that gets a query, a collection or a bound transaction is read', async t => {
  const { db, notes } = await openNotes(t, sync)
  notes.insert({}, { key: 'a' })
  function* keysOf(records) {
    for (const record of records) yield record.key
  }
  function* keysIn(collection) {
    yield* keysOf(collection.scan())
  }
  const functions = [
    tx => keysOf(tx.collection(notes).find()),
    tx => keysIn(tx.collection(notes)),
    function bound(tx) {
      return keysIn(tx.collection(notes))
    }.bind(null),
    tx =>
      ({
        *keys() {
          yield tx.collection(notes).get('a').key
        },
      }).keys(),
    (...all) => keysIn(all[0].collection(notes)),
  ]
  for (const body of functions) assert.deepEqual([...db.transaction(body)], ['a'], String(body))
  const asynchronous = tx => asyncSteps(1, () => tx.collection(notes).insert({}))
  assert.throws(() => db.transaction(asynchronous), /is async/)
})

test('the generator of an awaited helper is read', async t => {
  const { db, notes } = await openNotes(t, blockdb)
  const place = async tx => asyncSteps(3, () => tx.collection(notes).insert({}))
  await db.transaction(async tx => await place(tx))
  assert.equal(await notes.count(), 3)
})
