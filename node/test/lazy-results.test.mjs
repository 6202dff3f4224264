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
        () => asyncSteps(3, keyOf),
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
    const usesTransaction = n => n === ITEMS_MAX - 1 || n === ITEMS_MAX + 1
    const result = await db.transaction(tx =>
      steps(Infinity, n => (usesTransaction(n) ? tx.collection(notes).count() : n)),
    )
    const values = await take(result, ITEMS_MAX + 1)
    assert.deepEqual(values.slice(-3), [ITEMS_MAX - 2, 0, ITEMS_MAX])
    await assert.rejects(take(result, 1), { name: 'BlockDBError' })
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
    const pending = () => syncSteps(1, () => new Promise(() => {}))
    await assert.rejects(async () => db.transaction(pending), /may use the transaction/)
    const unread = tx => steps(1, () => tx.collection(notes).scan())
    await assert.rejects(async () => db.transaction(unread), /unread query/)
    assert.equal(await notes.count(), 0)
  })

  test(`a conflict while reading runs the function again (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const shared = steps(2, n => n)
    let attempt = 0
    const write = tx => n => {
      if (attempt === 1 && n === 1) throw new module.BlockDBError('conflict', 'try again')
      return tx.collection(notes).insert({}, { key: `${attempt}-${n}` })
    }
    const [numbers, keys] = await db.transaction(tx => {
      attempt++
      return [shared, steps(2, write(tx))]
    })
    assert.deepEqual(await take(numbers), [0, 1, 'end'])
    assert.deepEqual(await take(keys), ['2-0', '2-1', 'end'])
    assert.equal(await notes.count(), 2)
  })

  test(`a generator that was read can be closed, and receives no value (${name})`, async t => {
    const { db } = await openNotes(t, module)
    const source = steps(Infinity, n => n)
    const endless = await db.transaction(() => source)
    await endless.next()
    await endless.return()
    assert.equal((await source.next()).done, true)

    const short = await db.transaction(() => steps(2, n => n))
    await short.next()
    await assert.rejects(async () => short.next(1), /cannot receive a value/)
  })
}
