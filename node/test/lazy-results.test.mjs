// Lazy results of a transaction's function: the same values as outside, and no silent partial commit.

import assert from 'node:assert/strict'
import { EventEmitter, on, once } from 'node:events'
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

/** Like `steps`, but ignores the errors of its steps. */
function* syncCatching(count, step) {
  try {
    yield* syncSteps(count, step)
  } catch {}
}

async function* asyncCatching(count, step) {
  try {
    yield* asyncSteps(count, step)
  } catch {}
}

/** Each gets the database and the collection that the transaction writes. */
const BLIND_CALLS = {
  get: (_, notes) => notes.get('a'),
  insert: (_, notes) => notes.insert({}),
  count: db => db.collection('notes').count(),
  query: (_, notes) => notes.find().all(),
  'by name': (_, notes) => notes.stats(),
  'other transaction': (db, notes) => db.transaction(tx => tx.collection(notes).get('b')),
  database: db => db.collections(),
  'database query': db => db.changes().all(),
  'database by name': db => db.stats(),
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
  return { db, notes: await db.createCollection('notes', { revisions: true }) }
}

for (const { name, module, steps, catching } of [
  { name: 'blockdb', module: blockdb, steps: asyncSteps, catching: asyncCatching },
  { name: 'blockdb/sync', module: sync, steps: syncSteps, catching: syncCatching },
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

  test(`a call that would miss the writes rolls back (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const refusal = { code: 'invalid_argument', message: /outside its transaction.*use tx/ }
    for (const [kind, call] of Object.entries(BLIND_CALLS)) {
      for (const generate of [steps, catching]) {
        const write = tx =>
          generate(2, n => (n === 0 ? tx.collection(notes).put('a', {}) : call(db, notes)))
        await assert.rejects(async () => db.transaction(write), refusal, kind)
      }
    }
    assert.equal(await notes.count(), 0)
  })

  test(`a feed is refused and stays open (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const feed = notes.watch()
    await feed.started
    for (const generate of [steps, catching]) {
      const follow = () => generate(1, () => feed.next())
      await assert.rejects(async () => db.transaction(follow), /reads a feed/)
    }
    await notes.insert({}, { key: 'a' })
    assert.equal((await feed.next()).value.record.key, 'a')
  })

  test(`calls that miss no writes work (${name})`, async t => {
    const { db, notes } = await openNotes(t, module)
    const elsewhere = await openNotes(t, module)
    const others = await db.createCollection('others', { revisions: true })
    const calls = [
      () => notes.count(),
      () => db.collections(),
      tx => tx.collection(notes).insert({}),
      tx => tx.collection(notes).scan().all(),
      () => others.update('a', () => ({}), { default: {} }),
      () => others.stats(),
      () => others.verify(),
      () => elsewhere.notes.count(),
    ]
    await db.transaction(tx => steps(calls.length, n => calls[n](tx)))
    assert.deepEqual([await notes.count(), await others.count()], [1, 1])
  })
}

test('other code and later calls are not refused', async t => {
  const { db, notes } = await openNotes(t, blockdb)
  const events = new EventEmitter()
  const countAfter = event => once(events, event).then(() => notes.count())
  const during = countAfter('reading')
  let later
  const result = await db.transaction(async function* (tx) {
    await tx.collection(notes).insert({})
    later = countAfter('committed')
    events.emit('reading')
    yield during
  })
  events.emit('committed')
  assert.deepEqual([(await result.next()).value, await later], [0, 1])
})
