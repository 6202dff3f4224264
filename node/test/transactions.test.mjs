// Transactions that do not end with the commit of their first attempt.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { setImmediate } from 'node:timers/promises'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { transform } from 'esbuild'
import { after, database, folder } from './support/after.mjs'
import { reservePort } from './support/ports.mjs'
import { serve } from './support/server.mjs'
import { abortWhenWaiting, timeOutWhenWaiting, waitForLockWaiters } from './support/locks.mjs'
import { NEVER_MS } from './support/waiting.mjs'

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`a lock timeout that is caught is not told as committed (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes', { revisions: true })
    const holder = await db.begin()
    await holder.collection('notes').put('held', { n: 1 })
    const isLate = { code: 'lock_timeout' }
    const caught = async () =>
      db.transaction(
        tx => {
          const own = tx.collection('notes')
          if (module === sync) {
            own.put('free', { n: 2 })
            assert.throws(() => own.put('held', { n: 2 }), isLate)
            return
          }
          return own
            .put('free', { n: 2 })
            .then(() => assert.rejects(own.put('held', { n: 2 }), isLate))
        },
        { lockTimeoutMs: 20 },
      )
    await assert.rejects(caught, isLate)
    await holder.commit()
    assert.equal(await notes.get('free'), null)
  })

  test(`a function that always gives way is given up when its time is over (${name})`, async t => {
    const db = await database(t, module)
    let runs = 0
    const begun = performance.now()
    const givesWay = async () =>
      db.transaction(
        () => {
          runs++
          throw new blockdb.BlockDBError('conflict', 'once more', { retryable: true })
        },
        { timeoutMs: 300 },
      )
    await assert.rejects(givesWay, { code: 'conflict' })
    assert.ok(performance.now() - begun >= 300)
    assert.ok(runs >= 6, `${runs} runs`)
  })

  test(`a function runs more than six times before its time is over (${name})`, async t => {
    const db = await database(t, module)
    let runs = 0
    const givesWay = () => {
      runs++
      if (runs < 8) throw new blockdb.BlockDBError('conflict', 'once more', { retryable: true })
    }
    await db.transaction(givesWay, { timeoutMs: NEVER_MS })
    assert.equal(runs, 8)
  })
}

/** Connects to a new server. */
async function served(t) {
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const db = await blockdb.connect(url)
  after(t, () => db.close())
  return db
}

for (const [where, opened] of Object.entries({
  'an open database': t => database(t, blockdb),
  'a server': served,
})) {
  test(`${where} rejects the writes of a function through the database, and lets others wait`, async t => {
    const db = await opened(t)
    const notes = await db.createCollection('notes', { revisions: true })
    const isOwn = { code: 'invalid_argument', message: /not a part of it/ }
    const { promise: written, resolve: hasWritten } = Promise.withResolvers()
    // The function does not make this call, so the call waits for the transaction.
    const other = written.then(() => notes.put('n', { n: 4 }))
    // The commit fails if a call is refused only after a wait; see `support/locks.mjs`.
    await db.transaction(async tx => {
      const own = tx.collection('notes')
      await own.put('n', { n: 1 })
      await assert.rejects(notes.put('n', { n: 2 }), isOwn)
      await assert.rejects(notes.insertMany([['n', { n: 2 }]]), isOwn)
      const nested = db.transaction(inner => inner.collection('notes').get('n'))
      await assert.rejects(nested, isOwn)
      const both = [own.put('m', { n: 2 }), notes.put('n', { n: 2 })]
      const [inside, outside] = await Promise.allSettled(both)
      assert.deepEqual([inside.value, outside.reason?.code], ['m', 'invalid_argument'])
      hasWritten()
      await waitForLockWaiters(db)
      await own.put('n', { n: 3 })
    })
    assert.equal((await other).revision, 3)
  })
}

test('contended transfers all commit', async t => {
  const db = await database(t, blockdb)
  const accounts = await db.createCollection('accounts', { revisions: true })
  const names = ['a', 'b', 'c', 'd']
  for (const name of names) await accounts.put(name, { cents: 100 })
  const transfer = (source, target) =>
    db.transaction(async tx => {
      const own = tx.collection('accounts')
      const [from, to] = [await own.get(source), await own.get(target)]
      await own.put(source, { cents: from.document.cents - 1 })
      await own.put(target, { cents: to.document.cents + 1 })
    })
  const clients = Array.from({ length: 8 }, async (_, client) => {
    for (let n = client; n < client + 25; n++) {
      await transfer(names[n % 4], names[(n + 1 + (n % 3)) % 4])
    }
  })
  await Promise.all(clients)
  const cents = (await accounts.getMany(names)).map(record => record.document.cents)
  assert.equal(
    cents.reduce((sum, each) => sum + each),
    400,
  )
  const written = await Promise.all(names.map(name => accounts.history(name)))
  assert.equal(written.flat().length, 4 + 8 * 25 * 2)
})

test('a function that returns an array of promises commits nothing', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes')
  const write = async tx => {
    await tx.collection(notes).insert({})
    return [1, 2].map(n => setImmediate().then(() => tx.collection(notes).insert({ n })))
  }
  await assert.rejects(db.transaction(write), /may use the transaction/)
  assert.equal(await notes.count(), 0)
})

test('a collection of another database is refused', async t => {
  const [db, other] = [await database(t, blockdb), await database(t, blockdb)]
  const notes = await db.createCollection('notes')
  const theirs = await other.createCollection('notes')
  const write = tx => tx.collection(theirs).insert({})
  await assert.rejects(db.transaction(write), /another database/)
  assert.equal(await notes.count(), 0)
})

test('an update cannot return a part of its argument', async t => {
  const notes = await (await database(t, blockdb)).createCollection('notes', { revisions: true })
  await notes.put('a', { draft: { n: 1, tags: {}, cards: [{}] } })
  await assert.rejects(
    notes.update('a', it => it.draft),
    /returned a part/,
  )
  assert.equal((await notes.update('a', it => ({ ...it.draft }))).document.n, 1)
  const changes = [it => (it.tags ??= {}), it => (it.more = {}), it => it.cards.pop()]
  for (const change of [...changes, it => Object.assign(it.tags, {})]) {
    await assert.rejects(notes.update('a', change), /returned a part/)
  }
  assert.deepEqual((await notes.update('a', it => ({ m: ++it.n }))).document, { m: 2 })
})

test('a function can hand a pending promise to its caller only in an object', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const pending = new Promise(() => {})
    assert.equal((await db.transaction(() => ({ pending }))).pending, pending)
    await assert.rejects(async () => db.transaction(() => [pending]), /may use the transaction/)
  }
  const direct = await database(t, sync)
  const credit = tx => setImmediate().then(() => tx.collection().insert({}))
  const pay = tx => (tx.collection().insert({}), credit(tx))
  assert.throws(() => direct.transaction(pay), /may use the transaction/)
  assert.equal(direct.collection().count(), 0)
})

test('a transpiler does not change what a function may return', async t => {
  const source = `({
    settled: async tx => {
      const inserts = [1, 2].map(n => tx.collection('notes').insert({ n }))
      await Promise.all(inserts)
      return inserts
    },
    lazy: async function* (tx) { yield tx.collection('notes').insert({}) },
    part: it => (it.tags ??= {}),
  })`
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  await notes.put('a', { tags: {} })
  for (const target of ['es2016', 'es2019', 'esnext']) {
    const { code } = await transform(`module.exports = ${source}`, { target, minify: true })
    const built = {}
    new Function('module', code)(built)
    const { settled, lazy, part } = built.exports
    assert.equal((await db.transaction(settled)).length, 2)
    assert.equal((await (await db.transaction(lazy)).next()).done, false)
    await assert.rejects(notes.update('a', part), /returned a part/)
  }
  assert.equal(await notes.count(), 10)
})

test('a function runs again after a deadlock, whatever it throws, unless it was aborted', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  /** Runs a function whose first attempt loses a deadlock against an older transaction. */
  async function losing(thrown) {
    const older = await db.begin()
    await older.collection(notes).put('a', {})
    let runs = 0
    const result = db.transaction(async tx => {
      if (++runs > 1) return runs
      await tx.collection(notes).put('b', {})
      await tx
        .collection(notes)
        .put('a', {})
        .catch(() => Promise.reject(thrown))
    })
    const closeCycle = async () => {
      await waitForLockWaiters(db)
      await older.collection(notes).put('b', {})
      await older.commit()
    }
    const closed = closeCycle()
    return result.finally(() => closed)
  }
  assert.equal(await losing(new Error('the transfer failed')), 2)
  assert.equal(await losing('a text'), 2)
  await assert.rejects(losing(AbortSignal.abort().reason), { name: 'AbortError' })
})

test('functions run again after a restart of the server', async t => {
  const data = join(await folder(t), 'data')
  const port = await reservePort()
  let server = await serve(data, undefined, { port })
  after(t, () => server.stop())
  const db = await blockdb.connect(server.url)
  after(t, () => db.close())
  const notes = await db.createCollection('notes', { revisions: true })
  let runs = 0
  async function restartOnce() {
    if (++runs % 2 === 0) return
    await server.stop()
    server = await serve(data, undefined, { port })
  }
  await db.transaction(async tx => {
    await tx.collection(notes).insert({ n: 1 }, { key: 'a' })
    await restartOnce()
    await tx
      .collection(notes)
      .insert({}, { key: 'b' })
      .catch(cause => {
        throw new Error('the second insert failed', { cause })
      })
  })
  const { revision, document } = await notes.update('a', async note => {
    await restartOnce()
    note.n++
  })
  assert.deepEqual([runs, revision, document, await notes.count()], [4, 2, { n: 2 }, 2])
})

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`a transaction has the writes of a collection (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes', { revisions: true })
    const tx = await db.begin()
    const own = tx.collection(notes)
    const keys = await own.insertMany(
      new Map([
        ['a', { n: 1 }],
        ['b', { n: 2 }],
      ]),
    )
    assert.deepEqual(keys, ['a', 'b'])
    assert.equal((await own.getOrInsert('a', { n: 9 })).document.n, 1)
    assert.equal((await own.getOrInsert('c', { n: 3 })).document.n, 3)
    const add = note => void note.n++
    assert.deepEqual(await Promise.all([own.update('a', add), own.update('a', add)]), ['a', 'a'])
    await assert.rejects(
      async () => own.update('a', () => own.update('a', add)),
      /already updating/,
    )
    await assert.rejects(async () => own.update('none', add), { code: 'not_found' })
    const rest = await own.find({}, { sort: '$key', skip: 1 }).all()
    assert.deepEqual(
      rest.map(record => record.key),
      ['b', 'c'],
    )
    const { id } = tx
    await tx.commit()
    const { document, transaction } = await notes.get('a')
    assert.deepEqual([document, transaction], [{ n: 3 }, id])
    await assert.rejects(async () => db.transaction(tx => tx.commit()), /remove commit/)
  })
}

test('a function that returns during its update commits nothing', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const returnsEarly = tx =>
    new Promise(resolve => {
      const change = () => new Promise(() => resolve())
      void tx.collection(notes).update('a', change, { default: {} })
    })
  await assert.rejects(db.transaction(returnsEarly), /await each call/)
})

test('a collection of another handle of the same database is accepted', async t => {
  const path = await folder(t)
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const pairs = [
    [await blockdb.open(path), await blockdb.open(`${path}/.`)],
    [await blockdb.connect(url), await blockdb.connect(url.replace('127.0.0.1', 'localhost'))],
  ]
  for (const db of pairs.flat()) after(t, () => db.close())
  for (const [db, other] of pairs) {
    const notes = await other.createCollection('notes')
    await db.transaction(tx => tx.collection(notes).insert({}))
    await db.transaction(tx => tx.collection(tx.collection('notes')).insert({}))
    assert.equal(await notes.count(), 2)
  }
})

test('a function can return promises that have ended', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes')
  const write = keys => async tx => {
    const inserts = keys.map(key => tx.collection(notes).insert({}, { key }))
    await Promise.allSettled(inserts)
    return inserts
  }
  assert.deepEqual(await Promise.all(await db.transaction(write(['a', 'b']))), ['a', 'b'])
  await assert.rejects(Promise.all(await db.transaction(write(['c', 'a']))), {
    code: 'duplicate_key',
  })
  assert.equal(await notes.count(), 3)
})

test('a write that was given up while it waited for a lock is not committed', async t => {
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const [local, served] = [await database(t, blockdb), await blockdb.connect(url)]
  after(t, () => served.close())
  for (const db of [local, served]) {
    const notes = await db.createCollection('notes', { revisions: true })
    for (const giveUp of [timeOutWhenWaiting.bind(null, t), abortWhenWaiting]) {
      const [holder, tx] = [await db.begin(), await db.begin()]
      await holder.collection(notes).put('a', { by: 'holder' })
      await giveUp(db, options => tx.collection(notes).put('a', { by: 'late' }, options))
      await holder.commit()
      if (db === local) await tx.commit()
      else await assert.rejects(tx.commit(), /nothing was committed/)
      assert.equal((await notes.get('a')).document.by, 'holder')
    }
  }
})

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`a function that returns an unread query of its transaction commits nothing (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes')
    const returning = async result =>
      db.transaction(tx => {
        const own = tx.collection(notes)
        const inserted = own.insert({})
        return module === sync ? result(own) : inserted.then(() => result(own))
      })
    for (const result of [it => it.find({}), it => [it.scan()], it => ({ rows: it.find({}) })]) {
      await assert.rejects(returning(result), { code: 'invalid_argument', message: /unread query/ })
    }
    assert.equal(await notes.count(), 0)

    assert.equal((await returning(it => it.find({}).all())).length, 1)
    assert.equal((await (await returning(() => notes.find({}))).all()).length, 2)
    await returning(it => {
      const query = it.scan()
      const records = query.all()
      return module === sync ? query : records.then(() => query)
    })
    assert.equal(await notes.count(), 3)
  })
}
