// Lazy results of a transaction's function: the same values as outside, and no silent partial commit.

import assert from 'node:assert/strict'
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

function withCycle(it) {
  const object = { it }
  return Object.assign(object, { self: object })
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
      object: { wrap: it => Object.freeze({ n: 1, it }), unwrap: result => result.it },
      nested: { wrap: it => ({ pages: [{ it }] }), unwrap: result => result.pages[0].it },
      cycle: { wrap: withCycle, unwrap: result => result.self.self.it },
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
    assert.equal(await notes.count(), 18)
  })

  test(`an iterator is read without the one that it wraps (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const firstTwo = {
      source: syncSteps(Infinity, n => n),
      next() {
        const { value } = this.source.next()
        return { value, done: value === 2 }
      },
      [Symbol.iterator]() {
        return this
      },
    }
    assert.deepEqual([...(await db.transaction(() => firstTwo))], [0, 1])
  })

  test(`a generator that writes is committed as a whole or not at all (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const writeEvery1000th = count => tx =>
      steps(count, n => n % 1000 || tx.collection(notes).insert({}))
    const tooLong = writeEvery1000th(ITEMS_MAX + 1)
    await assert.rejects(async () => db.transaction(tooLong), /more than 10,000 items/)
    const nested = tx => steps(1, () => steps(1, () => tx.collection(notes).insert({})))
    await assert.rejects(async () => db.transaction(nested), /yields iterators/)
    assert.equal(await notes.count(), 0)
    await db.transaction(writeEvery1000th(ITEMS_MAX))
    assert.equal(await notes.count(), 10)
  })

  test(`an endless generator is closed and refused, also if it only reads (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const source = steps(Infinity, n => n)
    await assert.rejects(async () => db.transaction(() => source), /more than 10,000 items/)
    assert.equal((await source.next()).done, true)
  })

  test(`a feed is returned unchanged (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const feed = notes.watch()
    assert.equal(await db.transaction(() => feed), feed)
    await feed.return()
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

  test(`a generator that was read receives no value (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const short = await db.transaction(tx => steps(2, () => tx.id))
    await short.next()
    await assert.rejects(async () => short.next(1), /cannot receive a value/)
  })
}

test('an iterator that is not a generator is read', async t => {
  const { db, notes } = await openNotes(t, sync)
  let write
  const keys = ['a'].values()
  const byHand = {
    next: () => (step => (step.done ? step : { value: write(step.value) }))(keys.next()),
    [Symbol.iterator]: () => byHand,
  }
  const helper = ['b'].values().map(key => write(key))
  for (const iterator of [byHand, helper]) {
    db.transaction(tx => {
      write = key => tx.collection(notes).insert({ accept: '*/*' }, { key })
      return iterator
    })
  }
  assert.equal(notes.count(), 2)
})

test('blockdb/sync refuses an async generator', async t => {
  const { db, notes } = await openNotes(t, sync)
  const asynchronous = tx => asyncSteps(1, () => tx.collection(notes).insert({}))
  assert.throws(() => db.transaction(asynchronous), /is async/)
})
