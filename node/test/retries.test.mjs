// Named writes, unknown outcomes, and calls that end while a server does not respond.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { database } from './support/after.mjs'
import { waitForLockWaiters } from './support/locks.mjs'
import { proxiedServer } from './support/proxy.mjs'
import { NEVER_MS, waitUntil } from './support/waiting.mjs'

const ALREADY_COMMITTED = { code: 'duplicate_key', reason: 'already_committed', retryable: false }

/** The two ways to end a call. `end` fires the newest long timer, because a short one could pass too early. */
const endings = {
  timeout(t) {
    const { mock } = t.mock.method(globalThis, 'setTimeout')
    const end = () => {
      mock.restore()
      mock.calls.findLast(call => call.arguments[1] > NEVER_MS / 2).arguments[0]()
    }
    return { options: { timeoutMs: NEVER_MS }, end, code: 'timeout' }
  },
  signal() {
    const controller = new AbortController()
    const { signal } = controller
    return { options: { signal }, end: () => controller.abort(), code: 'ABORT_ERR' }
  },
}

/** Returns the error of a call that must fail. */
const errorOf = call =>
  call.then(
    () => assert.fail('the call has succeeded'),
    error => error,
  )

for (const [name, module] of Object.entries({ promises: blockdb, sync })) {
  test(`a named function does not run again after its commit (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes', { revisions: true })
    let runs = 0
    const count = note => void (note.n = ++runs)
    const first = await notes.update('n', count, { default: {}, requestId: 'u' })
    await notes.put('n', { n: 7 })
    assert.deepEqual(await notes.update('n', count, { requestId: 'u' }), first)

    const transact = async () =>
      db.transaction(tx => tx.collection(notes).update('n', count), { requestId: 't' })
    await transact()
    await assert.rejects(transact, { ...ALREADY_COMMITTED, outcomeUnknown: false })
    assert.equal(runs, 2)

    // The repeat of another call inside the function is not that of the update.
    const nested = async () =>
      notes.update('n', () => db.begin({ requestId: 't' }), { requestId: 'v' })
    await assert.rejects(nested, ALREADY_COMMITTED)
  })

  test(`a repeat of a bound function gets the first commit (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes')
    const options = { requestId: 't', request: { cents: 5 } }
    const [first, twin] = [await db.begin(options), await db.begin(options)]
    for (const tx of [first, twin]) await tx.collection(notes).insert({})
    const commit = await first.commit()
    await assert.rejects(async () => twin.commit(), { ...ALREADY_COMMITTED, commit })
    const repeat = async request => db.transaction(assert.fail, { ...options, request })
    await assert.rejects(repeat({ cents: 5 }), { ...ALREADY_COMMITTED, commit })
    await assert.rejects(repeat({ cents: 9 }), { reason: 'request_id_reused', commit: null })
    await assert.rejects(repeat('text'), /request: a document must be an object/)
    await assert.rejects(async () => db.run([], options), /no option "request"/)
    await assert.rejects(async () => notes.insert({}, options), /no option "request"/)
    assert.equal(await notes.count(), 1)
  })

  test(`a name is optional, not empty, and not for a part of a transaction (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes', { revisions: true })
    for (const _ of [1, 2]) await notes.insert({}, { requestId: undefined })
    const inside = write => db.transaction(tx => write(tx.collection(notes), { requestId: 'r' }))
    const calls = [
      ...['', 7].flatMap(requestId => [
        () => notes.insert({}, { requestId }),
        () => notes.put('n', {}, { requestId }),
        () => notes.update('n', () => {}, { default: {}, requestId }),
        () => db.transaction(() => {}, { requestId }),
        () => db.run([{ op: 'insert', collection: 'notes', document: {} }], { requestId }),
      ]),
      () => inside((own, options) => own.insert({}, options)),
      () => inside((own, options) => own.put('n', {}, options)),
      () => inside((own, options) => own.update('n', () => {}, options)),
    ]
    for (const call of calls) {
      await assert.rejects(async () => call(), { code: 'invalid_argument' }, String(call))
    }
    assert.equal(await notes.count(), 2)
  })

  test(`a rejected item reports how many are inserted (${name})`, async t => {
    const notes = (await database(t, module)).collection()
    for (const refused of [{ n: NaN }, ['', {}]]) {
      const insert = async () => notes.insertMany([{}, {}, {}, refused], { batch: 2 })
      await assert.rejects(insert, { inserted: 2, outcomeUnknown: false, retryable: false })
    }
  })

  test(`a feed and its error have the cursor of the last event (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes')
    for (const source of [notes, db]) {
      const feed = source.watch({ timeoutMs: 0 })
      await feed.started
      const { cursor: start } = feed
      await assert.rejects(async () => feed.next(), { code: 'timeout', cursor: start })
      await feed.return()
      await notes.insertMany([{ n: 1 }, { n: 2 }])
      let after = start
      for (const n of [1, 2]) {
        const resumed = source.watch({ after })
        assert.equal((await resumed.next()).value.record.document.n, n)
        after = resumed.cursor
        await resumed.return()
      }
    }
  })
}

test('concurrent calls with one name store one write', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const add = () =>
    notes.update('n', it => ({ n: it.n + 1 }), { default: { n: 0 }, requestId: 'r' })
  const records = await Promise.all([add(), add(), add()])
  assert.deepEqual(records, Array(3).fill(await notes.get('n')))
})

test('a function that fails because of its twin gets the commit of the twin', async t => {
  const db = await database(t, blockdb)
  const twin = await db.begin({ requestId: 't' })
  await twin.collection().insert({})
  let commit
  const fail = async () => {
    commit = await twin.commit()
    throw new Error('the funds are gone')
  }
  const error = await errorOf(db.transaction(fail, { requestId: 't' }))
  assert.deepEqual([error.reason, error.commit], ['already_committed', commit])
})

test('an abort that has stored nothing has a known outcome, and is retryable with a name', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const holder = await db.begin()
  await holder.collection(notes).put('n', {})
  for (const write of [
    options => notes.put('n', {}, options),
    options => notes.update('n', () => {}, options),
    options => db.run([{ op: 'put', collection: 'notes', key: 'n', document: {} }], options),
    options => db.transaction(tx => tx.collection(notes).put('n', {}), options),
  ]) {
    for (const requestId of [undefined, 'r']) {
      const known = { code: 'ABORT_ERR', outcomeUnknown: false, retryable: requestId === 'r' }
      await assert.rejects(write({ signal: AbortSignal.abort(), requestId }), known)
      const { options, end } = endings.signal()
      const rejected = assert.rejects(write({ ...options, requestId }), known)
      await waitForLockWaiters(db)
      end()
      await rejected
      await waitForLockWaiters(db, 0)
    }
  }
  await holder.commit()
  assert.equal((await notes.get('n')).revision, 1)
})

test('an update ends while its function waits, and releases its lock', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  for (const ending of Object.values(endings)) {
    const { options, end, code } = ending(t)
    let finish
    const change = () => new Promise(resolve => ((finish = resolve), end()))
    const updating = notes.update('n', change, { default: {}, ...options })
    await assert.rejects(updating, { code, outcomeUnknown: false })
    await notes.put('n', { isLate: false })
    finish({ isLate: true })
  }
  assert.equal(await notes.count({ isLate: true }, { allRevisions: true }), 0)
})

test('a server that does not respond', async t => {
  const { direct, link } = await proxiedServer(t)
  const stored = await direct.createCollection('notes', { revisions: true })
  const { db, stall, resume } = await link()
  const notes = db.collection('notes')

  /** Each write calls `loseResponse` before the request that stores it. */
  const writes = {
    insert: (key, options, loseResponse) => (loseResponse(), notes.insert({}, { key, ...options })),
    put: (key, options, loseResponse) => (loseResponse(), notes.put(key, {}, options)),
    run(key, options, loseResponse) {
      loseResponse()
      return db.run([{ op: 'put', collection: 'notes', key, document: {} }], options)
    },
    transaction: (key, options, loseResponse) =>
      db.transaction(tx => tx.collection(notes).put(key, {}).then(loseResponse), options),
  }
  for (const [name, write] of Object.entries(writes)) {
    await t.test(`leaves the outcome of ${name} unknown`, async t => {
      for (const [way, ending] of Object.entries(endings)) {
        for (const isNamed of [false, true]) {
          const key = `${name} ${way} ${isNamed}`
          const requestId = isNamed ? key : undefined
          const { options, end, code } = ending(t)
          const failed = errorOf(write(key, { ...options, requestId }, () => stall('responses')))
          await waitUntil('the write is stored', () => stored.get(key))
          end()
          const error = await failed
          resume()
          assert.deepEqual([error.code, error.outcomeUnknown], [code, true], key)
          assert.equal(error.retryable, isNamed, key)
          if (!isNamed) continue
          const repeat = write(key, { requestId }, () => {})
          await (name === 'transaction' ? assert.rejects(repeat, ALREADY_COMMITTED) : repeat)
          assert.equal((await stored.get(key)).revision, 1)
        }
      }
    })
  }

  await t.test('does not hold up a call that has stored nothing', async t => {
    let isStalled
    const stallAll = () => {
      stall('all')
      isStalled = true
    }
    const calls = {
      'the begin of update': options => (stallAll(), notes.update('k', () => {}, options)),
      'the write of update': options => notes.update('k', stallAll, { default: {}, ...options }),
      'the begin of transaction': options => (stallAll(), db.transaction(() => {}, options)),
      'a read of transaction': options =>
        db.transaction(tx => (stallAll(), tx.collection(notes).get('k')), options),
      'the start of watch': ({ requestId: _, ...options }) => (
        stallAll(),
        notes.watch(options).started
      ),
    }
    for (const [name, call] of Object.entries(calls)) {
      for (const ending of Object.values(endings)) {
        const { options, end, code } = ending(t)
        isStalled = false
        const failed = errorOf(call({ ...options, requestId: 'r' }))
        await waitUntil('the server is stalled', () => isStalled)
        end()
        const error = await failed
        resume()
        assert.deepEqual([error.code, error.outcomeUnknown], [code, false], name)
        if (!name.includes('watch')) assert.equal(error.retryable, true, name)
      }
    }
    assert.equal(await stored.get('k'), null)
  })

  await t.test('does not end a feed whose start has timed out', async t => {
    const { options, end } = endings.timeout(t)
    stall('all')
    const feed = notes.watch({ after: new Date(0), ...options })
    end()
    await assert.rejects(feed.next(), { code: 'timeout' })
    resume()
    assert.equal((await feed.next()).done, false)
    await feed.return()
  })
})

test('an interrupted insertMany reports the items that may be stored', async t => {
  const db = await database(t, blockdb)
  for (const [name, ending] of Object.entries(endings)) {
    const notes = await db.createCollection(name)
    const holder = await db.begin()
    await holder.collection(notes).insert({}, { key: '2500' })
    const { options, end, code } = ending(t)
    const items = Array.from({ length: 20_000 }, (_, n) => [`${n}`, {}])
    const failed = errorOf(notes.insertMany(items, options))
    await waitForLockWaiters(db)
    end()
    const { inserted, unknownItems, ...error } = await failed
    assert.deepEqual(
      [error.code, error.outcomeUnknown, Boolean(error.retryable)],
      [code, true, false],
    )
    assert.ok(inserted === unknownItems.start && inserted <= 2000, `${inserted} are inserted`)
    assert.ok(unknownItems.end > 2500 && unknownItems.end < items.length)
    await holder.rollback()
    await waitUntil('the batch that has waited is stored', () => notes.get('2500'))
    assert.ok((await notes.count()) <= unknownItems.end)
  }
})

test('a feed outlasts an outage, with a warning', async t => {
  const { direct, link } = await proxiedServer(t)
  const stored = await direct.createCollection('notes')
  // The client's timeout also sets the time until the warning, so it is short, and the start may need several attempts.
  const attempt = run => waitUntil('the server responds in time', () => run().catch(() => null))
  const { db, cut, resume } = await attempt(() => link({ timeoutMs: 200 }))
  const feed = await attempt(async () => {
    const feed = db.collection('notes').watch()
    return feed.started.then(() => feed)
  })
  const next = feed.next()
  const warned = once(process, 'warning')
  cut()
  await stored.insert({ n: 1 })
  const [{ name, code }] = await warned
  assert.deepEqual([name, code], ['FeedWarning', 'feed_interrupted'])
  resume()
  assert.deepEqual((await next).value.record.document, { n: 1 })
  await feed.return()
})

test('a schema that is ignored as an earlier one gives a warning', async t => {
  const db = await database(t, blockdb)
  const declare = properties =>
    db.createCollection('notes', { schema: { properties }, ifNotExists: true })
  await declare({ a: { type: 'string' } })
  await declare({ a: { type: 'string' }, b: { type: 'string' } })
  const warned = once(process, 'warning')
  await declare({ a: { type: 'string' } })
  const [{ name, code }] = await warned
  assert.deepEqual([name, code], ['DeclarationWarning', 'earlier_schema'])
})
