// Tests behaviour that scenarios cannot express: the event loop, threads, processes and aborted calls.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import test from 'node:test'
import { inspect } from 'node:util'
import { Worker } from 'node:worker_threads'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { readInfo } from '../dist/info.js'
import { line } from '../dist/direct.js'
import { root } from '../dist/native.js'
import { database, folder } from './support/after.mjs'
import { abortWhenWaiting, waitForLockWaiters } from './support/locks.mjs'
import { letTimePass, TIMEOUT_MS, waitUntil } from './support/waiting.mjs'

const isFull = process.env.BLOCKDB_FULL === '1'

/** Runs a module in a new process. Returns its output, its exit status, and the time from its last output to its end. */
async function run(program, ...args) {
  const child = spawn(process.execPath, ['--input-type=module', '-e', program, ...args], {
    cwd: import.meta.dirname,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let [output, last] = ['', 0]
  child.stdout.on('data', data => {
    output += data
    last = performance.now()
  })
  const [status] = await once(child, 'close')
  return { output, status, idleMs: performance.now() - last }
}

/** Opens a database, or returns `null` if its folder is locked. */
async function openUnlessLocked(path) {
  try {
    return await blockdb.open(path)
  } catch (error) {
    if (error.code !== 'locked') throw error
    return null
  }
}

test('every operation of the catalogue is here, in both modules', async t => {
  const operations = line.ask({ handle: root, operation: 'operations' }, readInfo)
  assert.ok(operations.length > 40)
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const tx = await db.begin()
    const on = { database: [db], collection: [db.collection()], transaction: [tx, tx.collection()] }
    for (const name of operations) {
      const [target, operation] = name.split('.')
      const method = operation.replace(/_([a-z])/g, (_, letter) => letter.toUpperCase())
      assert.ok(
        on[target].some(object => typeof object[method] === 'function'),
        name,
      )
    }
    await tx.rollback()
  }
})

test('the event loop stays free during an import', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events')
  const count = isFull ? 1_000_000 : 50_000
  let taken = 0
  // The documents that were taken since other code could last run.
  let inOneStep = 0
  let inOneStepMax = 0
  function* documents() {
    for (let n = 0; n < count; n++) {
      if (inOneStep === 0) queueMicrotask(() => (inOneStep = 0))
      taken++
      inOneStep++
      inOneStepMax = Math.max(inOneStepMax, inOneStep)
      yield { user: `u${n % 1000}`, action: 'document.updated', n, tags: ['a', 'b'] }
    }
  }
  // The import cannot pass a document that would change the result of this query.
  const holder = await db.begin()
  await holder.collection('events').count({ n: 0 })
  const delay = monitorEventLoopDelay({ resolution: 1 })
  delay.enable()
  const importing = events.insertMany(documents())
  // Only the event loop can see the wait and end it.
  await waitForLockWaiters(db)
  assert.ok(taken < count, `${taken} documents were taken`)
  await holder.commit()
  const { inserted } = await importing
  delay.disable()
  assert.equal(inserted, count)
  assert.ok(inOneStepMax <= 1000, `${inOneStepMax} documents were taken in one step`)
  const ms = ns => ns / 1e6
  const [median, most, max] = [delay.percentile(50), delay.percentile(99), delay.max].map(ms)
  t.diagnostic(
    `${count} documents, event loop delay in ms: median ${median}, 99 % ${most}, max ${max}`,
  )
  // Only the full run measures speed, because it needs a quiet machine.
  if (isFull) assert.ok(most < 10)
  const seen = await events.scan().all()
  assert.equal(seen.length, count)
})

test('timers run while a program awaits only reads', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events')
  await events.insert({}, { key: 'a' })
  let hasFired = false
  // This timer is the subject of the test.
  letTimePass(1).then(() => (hasFired = true))
  for (let count = 0; !hasFired; count++) {
    assert.equal((await events.get('a')).key, 'a')
    assert.ok(count < 100_000)
  }
})

test('reads late in a turn return their own records, also with fake timers', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events')
  const keys = Array.from({ length: 2000 }, (_, n) => `k${n}`)
  await events.insertMany(keys.map(key => [key, { text: `the text of ${key}` }]))
  t.mock.timers.enable({ apis: ['setImmediate'] })
  const reads = keys.map(key => events.get(key))
  const texts = (await Promise.all(reads)).map(record => record.document.text)
  t.mock.timers.reset()
  assert.deepEqual(
    texts,
    keys.map(key => `the text of ${key}`),
  )
})

test('a model can read the database while the records of a query are parsed', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const orders = await db.createCollection('orders')
    await orders.createIndex('by_shop', 'shop')
    const documents = [1, 2, 3].map(n => ({ n, shop: 1 }))
    await orders.insertMany(documents)
    await orders.insert({ text: 'x'.repeat(300) }, { key: 'other' })
    const reads = []
    const parse = document => (reads.push(orders.get('other')), document)
    const query = db.collection('orders', { parse }).find({ shop: 1 }, { limit: 9, sort: '$seq' })
    assert.deepEqual(
      (await query.all()).map(({ document }) => document),
      documents,
    )
    await Promise.all(reads)
  }
})

test('a getter in a document can write to the database', async t => {
  const db = await database(t, sync)
  const [orders, audits] = [db.createCollection('orders'), db.createCollection('audits')]
  const order = orders.insert({
    get audit() {
      return audits.insert({ what: 'order' }).key
    },
  })
  assert.deepEqual([orders.count(), audits.count()], [1, 1])
  assert.equal(audits.get(orders.get(order.key).document.audit).document.what, 'order')
})

test('undefined fields are left out of an object of any size', async t => {
  const notes = (await database(t, sync)).createCollection('notes')
  for (const length of [0, 22, 23, 24, 255, 256]) {
    const fields = Object.fromEntries(Array.from({ length }, (_, n) => [`f${n}`, n]))
    const { key } = notes.insert({ inner: { ...fields, gone: undefined }, later: 1 })
    assert.deepEqual(notes.get(key).document, { inner: fields, later: 1 })
  }
})

test('queries of each length return all their records, also at the same time', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const events = await db.createCollection('events')
    await events.createIndex('by_user', 'user')
    await events.insertMany(Array.from({ length: 600 }, (_, n) => ({ user: n % 4, n })))
    const limits = [1, 99, 100, 101, 150]
    const find = (limit, user = 1) => events.find({ user }, { limit, sort: '$seq' })
    const found = await Promise.all(limits.map(limit => find(limit).all()))
    assert.deepEqual(
      found.map(records => records.map(({ document }) => document.n)),
      limits.map(length => Array.from({ length }, (_, index) => 4 * index + 1)),
    )
    assert.equal((await find(5).first()).document.n, 1)
    assert.equal(await find(5, 4).first(), null)
    for await (const page of find(5, 4).pages()) assert.fail(`a page of ${page.length} records`)
  }
})

test('an aborted call ends at once, and one that takes too long in time', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const tx = await db.begin()
  await tx.collection('notes').put('n-1', { text: 'locked' })
  await abortWhenWaiting(db, options => notes.put('n-1', { text: 'waits' }, options))
  await assert.rejects(notes.put('n-1', {}, { timeoutMs: 50 }), {
    code: 'timeout',
    outcomeUnknown: true,
    retryable: false,
  })
  await assert.rejects(notes.get('n-1', { signal: AbortSignal.abort() }), { code: 'ABORT_ERR' })
  // This fails if a call has waited for its whole time; see `support/locks.mjs`.
  await tx.commit()
  // Each aborted write was applied completely or not at all. None of them blocks later writes.
  await notes.put('n-1', { text: 'last' })
  assert.deepEqual((await notes.get('n-1')).document, { text: 'last' })
})

test('any number of calls wait for a lock, and hold up no other call', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const tx = await db.begin()
  await tx.collection('notes').put('n-1', {})
  const waiting = Array.from({ length: 1100 }, () => notes.put('n-1', {}))
  await waitForLockWaiters(db, 1100)
  assert.equal(await notes.get('n-2', { timeoutMs: TIMEOUT_MS }), null)
  await tx.collection('notes').put('n-2', {})
  await tx.commit()
  await Promise.all(waiting)
  assert.equal((await notes.get('n-1')).revision, 1101)
})

test('a feed ends with its loop, its signal and its database', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events')
  const feed = events.watch()
  await feed.started
  await events.insertMany([{ n: 1 }, { n: 2 }])
  const seen = []
  for await (const { record } of feed) if (seen.push(record.document.n) === 2) break
  assert.deepEqual(seen, [1, 2])
  assert.deepEqual(await feed.next(), { done: true, value: undefined })

  const controller = new AbortController()
  const aborted = events.watch({ signal: controller.signal })
  const next = aborted.next()
  await aborted.started
  controller.abort()
  await assert.rejects(next, { code: 'ABORT_ERR' })

  const patient = events.watch({ timeoutMs: 20 })
  await assert.rejects(patient.next(), { code: 'timeout' })
  await events.insert({ n: 3 })
  assert.equal((await patient.next()).value.record.document.n, 3)

  await assert.rejects(db.collection('nothing').watch().next(), { code: 'collection_not_found' })
  const last = events.watch()
  const end = last.next()
  await last.started
  await db.close()
  assert.equal((await end).done, true)
})

test('transactions that meet are run again until all are done', async t => {
  const db = await database(t, blockdb)
  const counters = await db.createCollection('counters', { revisions: true })
  await counters.put('c', { n: 0 })
  const increment = async tx => {
    const own = tx.collection('counters')
    const { document } = await own.get('c')
    await own.put('c', { n: document.n + 1 })
    return document.n + 1
  }
  const results = []
  await Promise.all(
    Array.from({ length: 8 }, async () => {
      for (let round = 0; round < 5; round++) {
        results.push(await db.transaction(increment))
      }
    }),
  )
  assert.equal((await counters.get('c')).document.n, 40)
  assert.deepEqual(
    results.sort((a, b) => a - b),
    Array.from({ length: 40 }, (_, n) => n + 1),
  )
  const kept = await db.transaction(async tx => {
    // A transaction accepts concurrent calls and runs them one after another.
    await Promise.all(
      Array.from({ length: 20 }, (_, n) =>
        tx.collection('counters').insert({ n }, { key: `${n}` }),
      ),
    )
    return tx
  })
  assert.equal(await counters.count(), 21)
  await assert.rejects(kept.collection('counters').get('c'), { code: 'closed' })
  const failure = new Error('mine')
  await assert.rejects(
    db.transaction(() => Promise.reject(failure)),
    error => error === failure,
  )
})

test('more calls at once than there are threads are all answered', async t => {
  const db = await database(t, blockdb, { durability: 'none' })
  const events = await db.createCollection('events')
  const written = await Promise.all(
    Array.from({ length: 5000 }, (_, n) => events.insert({ n }, { key: `${n}` })),
  )
  assert.equal(new Set(written.map(record => record.seq)).size, 5000)
  const read = await Promise.all(written.map(({ key }) => events.get(key)))
  assert.deepEqual(read, written)
})

test('a closed database says so, however often it is closed', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const events = await db.createCollection('events')
    await db.close()
    await db.close()
    await assert.rejects(async () => events.insert({}), { name: 'BlockDBError', code: 'closed' })
  }
})

test('a program ends by itself, closed or not, and soon after close', async t => {
  const begin = `import { open } from 'blockdb'
    const db = await open(process.argv[1])
    const events = await db.createCollection('events', { ifNotExists: true })
    await events.insert({ n: 1 })
    events.watch().next()
    console.log(await events.count())`
  const path = await folder(t)
  for (const [count, end] of [
    [1, 'await db.close()'],
    [2, 'db.close()'],
    [3, ''],
  ]) {
    // Without `close`, the pending call of the feed would keep the process running.
    const program = end === '' ? begin.replace('events.watch().next()', 'events.watch()') : begin
    const { output, status, idleMs } = await run(`${program}\n${end}`, path)
    assert.deepEqual([output, status], [`${count}\n`, 0], end)
    // Only the full run measures speed, because it needs a quiet machine.
    if (isFull) assert.ok(idleMs < 1000, `${idleMs} ms`)
  }
  const { status } = await run(`${begin}\nprocess.exit(7)`, path)
  assert.equal(status, 7)
})

test('a folder can be opened again with the same options, and is free after the last close', async t => {
  const path = await folder(t)
  const db = await blockdb.open(path)
  const again = await blockdb.open(path)
  await db.collection().insert({}, { key: 'a' })
  await db.close()
  assert.equal((await again.collection().get('a')).key, 'a')
  const otherwise = () => blockdb.open(path, { durability: 'none' })
  await assert.rejects(otherwise(), { code: 'locked', retryable: true })
  await again.close()
  await (await otherwise()).close()
  await (await blockdb.open(path, { create: false })).close()
  await assert.rejects(blockdb.open(await folder(t), { create: false }), { code: 'not_found' })
})

test('worker threads have databases of their own, and may be ended at any time', async t => {
  const program = new URL('./support/worker.mjs', import.meta.url)
  for (let round = 0; round < 5; round++) {
    const workerData = await folder(t)
    const worker = new Worker(program, { workerData })
    assert.deepEqual(await once(worker, 'message'), [1])
    // Each round terminates the worker at another moment.
    await letTimePass(round * 5)
    await worker.terminate()
    // The database of a terminated thread is closed, and can soon be opened again.
    const db = await waitUntil('the folder is unlocked', () => openUnlessLocked(workerData))
    assert.ok((await db.collection('events').count()) > 0)
    await db.close()
  }
})

test('both kinds of import give the same module', async () => {
  const required = createRequire(import.meta.url)('blockdb')
  assert.equal(required.open, blockdb.open)
  assert.equal(required.BlockDBError, sync.BlockDBError)
  assert.deepEqual(Object.keys(required).sort(), Object.keys(blockdb))
  assert.deepEqual(
    Object.keys(createRequire(import.meta.url)('blockdb/sync')).sort(),
    Object.keys(sync),
  )
})

test('errors for programs without types name what they wrote', async t => {
  const db = await database(t, blockdb)
  const events = await db.createCollection('events')
  await events.insert({ user: 'u1', cents: 5 }, { key: 'e-1' })
  await events.createIndex('by_user', 'user')
  assert.deepEqual((await events.find({}, { fields: 'user' }).first()).document, { user: 'u1' })
  assert.match(inspect(await events.scan()), /first\(\) or all\(\)/)
  const wrong = [
    [() => events.scan({ limit: '10' }).all(), /limit must be a whole number from 0, found "10"/],
    [() => events.getMany('e-1'), /keys must be an array of strings, found string/],
    [() => blockdb.open(), /the folder of a database must be a string, found undefined/],
    [async () => blockdb.check('receipt', {}), /a receipt must be a Buffer .*, found string/],
    [
      async () => blockdb.check(await events.prove('e-1')),
      /check needs options with a verifierKey/,
    ],
    [() => events.get('e-1', { revision: 1.5 }), /revision must be a whole number from 0, got 1.5/],
    [() => events.put('e-1', {}, { expect: '1' }), /expect must be a whole number from 0, got "1"/],
    [() => events.scan({ prefix: 5 }).all(), /prefix must be a string, got 5/],
    [() => events.scan({ reverse: 'yes' }).all(), /reverse must be true or false, got "yes"/],
    [() => events.find({}, { sort: [['a', -1]] }).all(), /sort must be a string or an array/],
    [
      () => events.count({}, { as_of: '2026-01-31' }),
      /no option "as_of"; options are asOf, asOfSeq/,
    ],
    [
      () => blockdb.restore('a', 'b', { erasures: Buffer.from('text') }),
      /erasures must be a string, got a Buffer/,
    ],
    [() => blockdb.restore('a', 'b', { blocks: { events: '1' } }), /blocks.events must be a whole/],
    [
      () => blockdb.open(':memory:', { masterKey: Buffer.from('secret') }),
      /masterKey must be a string, got a Buffer/,
    ],
    [() => events.block('0'), /id must be a whole number from 0, got "0"/],
    [() => events.createIndex(5, 'user'), /name must be a string, got 5/],
    [
      () => events.verify({ expect: 'receipt' }),
      /expect must be a Buffer or Uint8Array, got string/,
    ],
    [
      () => db.run([{ op: 'get', collection: 5, key: 'a' }]),
      /operation 0: collection must be a str/,
    ],
    [() => db.begin({ timeoutMs: -1 }), /timeoutMs must be a whole number from 0, got -1/],
    [async () => db.collection(null), /name must be a string, got null/],
  ]
  for (const [call, message] of wrong) {
    await assert.rejects(call, { code: 'invalid_argument', message })
  }
})

test('errors tell who called', async t => {
  const db = await database(t, blockdb)
  async function whoCalls() {
    await db.collection('nothing').get('x')
  }
  await assert.rejects(
    whoCalls(),
    error => /whoCalls/.test(error.stack) && error.code === 'collection_not_found',
  )
})
