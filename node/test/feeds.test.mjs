// Cursors, feeds of a read-only database, which lags behind the writer, and many or slow readers of a server.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { after, database, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'
import { letTimePass, TIMEOUT_MS } from './support/waiting.mjs'

test('a read-only database takes places that it does not see yet, and follows the writer', async t => {
  const path = await folder(t)
  const made = await blockdb.open(path)
  await made.createCollection('events')
  await made.close()
  const db = await blockdb.open(path)
  after(t, () => db.close())
  const reader = await blockdb.open(path, { readOnly: true })
  after(t, () => reader.close())
  const { seq } = await db.collection('events').insert({}, { key: 'seen' })
  assert.deepEqual(await reader.collection('events').changes({ after: seq }).all(), [])
  const feed = reader.collection('events').watch({ after: seq, timeoutMs: TIMEOUT_MS })
  await db.collection('events').insert({}, { key: 'new' })
  assert.equal((await feed.next()).value.record.key, 'new')
  await feed.return()
})

test('a client can have hundreds of feeds', async t => {
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const db = await blockdb.connect(url)
  after(t, () => db.close())
  const events = await db.createCollection('events')
  const feeds = Array.from({ length: 250 }, () => events.watch({ timeoutMs: TIMEOUT_MS }))
  await Promise.all(feeds.map(feed => feed.started))
  await events.insert({}, { key: 'a' })
  assert.equal((await events.get('a')).key, 'a')
  for (const feed of feeds) {
    assert.equal((await feed.next()).value.record.key, 'a')
    await feed.return()
  }
})

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`each feed continues after the cursor of each feed (${name})`, async t => {
    const db = await database(t, module)
    const events = await db.createCollection('events')
    await events.insertMany([
      ['a', {}],
      ['b', {}],
    ])
    const record = await events.changes({ after: null }).first()
    const event = await db.changes({ after: null }).first()
    const watched = []
    for (const source of [events, db]) {
      const feed = source.watch({ after: new Date(0), timeoutMs: TIMEOUT_MS })
      watched.push((await feed.next()).value)
      await feed.return()
    }
    for (const item of [event, ...watched]) {
      assert.equal(item.record.cursor, item.cursor)
      assert.deepEqual(item.record, await events.get('a'))
    }
    for (const { cursor } of [record, event, ...watched]) {
      assert.equal((await events.changes({ after: cursor }).first()).key, 'b')
      assert.equal((await db.changes({ after: cursor }).first()).record.key, 'b')
      for (const source of [events, db]) {
        const feed = source.watch({ after: cursor, timeoutMs: TIMEOUT_MS })
        assert.equal((await feed.next()).value.record.key, 'b')
        await feed.return()
      }
    }
    await assert.rejects(async () => db.changes({ cursor: event.cursor }).all(), /cursor.*after/)
    assert.equal((await db.changes({ after: new Date(0) }).all()).length, 2)
  })

  test(`a feed continues after a record that the model refuses (${name})`, async t => {
    const db = await database(t, module)
    const stored = await db.createCollection('events')
    await stored.insertMany([
      ['a', { n: 1 }],
      ['b', {}],
      ['c', { n: 3 }],
    ])
    const events = db.collection('events', z.object({ n: z.number() }))
    const watch = events.watch({ after: new Date(0), timeoutMs: TIMEOUT_MS })
    for (const items of [watch, events.changes(), events.find({}, { sort: '$key' })]) {
      const keys = []
      for await (const item of items) {
        const record = item.record ?? item
        if (record.key === 'b') assert.throws(() => record.document, /in the record "b"/)
        if (keys.push(record.key) === 3) break
      }
      assert.deepEqual(keys, ['a', 'b', 'c'])
    }
  })
}

test('a loop that is slower than the idle limit of a server gets each record once', async t => {
  const idleMs = 200
  const data = join(await folder(t), 'data')
  const local = await blockdb.open(data)
  // The result must be larger than the buffers of the connection.
  const text = 'x'.repeat(64 << 10)
  const numbers = Array.from({ length: 500 }, (_, n) => n)
  await local.collection().insertMany(numbers.map(n => ({ n, text })))
  await local.close()
  const env = { BLOCKDB_LIMITS_IDLE_MS: `${idleMs}` }
  const { url, stop } = await serve(data, undefined, { env })
  after(t, stop)
  const db = await blockdb.connect(url)
  after(t, () => db.close())
  const found = []
  for await (const { document } of db.collection().find({})) {
    if (found.length === 0) await letTimePass(10 * idleMs)
    found.push(document.n)
  }
  assert.deepEqual(
    found.sort((a, b) => a - b),
    numbers,
  )
})

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`commits are whole, and an erasure is no record (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes')
    await notes.insertMany([
      ['a', {}],
      ['b', {}],
    ])
    const live = db.watch({ prefix: 'notes', after: 'start', timeoutMs: TIMEOUT_MS }).commits()
    const batch = (await live.next()).value
    assert.equal(batch.records.map(record => record.key).join(), 'a,b')
    await assert.rejects(Array.fromAsync(notes.changes({ limit: 1 }).commits()), /within a commit/)

    await notes.erase(['a'], { reason: 'request 17' })
    const [removal] = (await live.next()).value.removals
    await live.return()
    assert.deepEqual(
      [removal.kind, removal.goneKeys, removal.positions],
      ['erasure', ['a'], [[1, 1]]],
    )
    const [replayed] = await Array.fromAsync(notes.changes({ after: batch.cursor }).commits())
    assert.deepEqual(replayed.removals, [removal])
    assert.ok(removal instanceof module.Removal)
    assert.throws(() => removal.key, /is a removal/)
  })

  test(`an empty cursor is refused, and a filtered feed moves its cursor (${name})`, async t => {
    const db = await database(t, module)
    const notes = await db.createCollection('notes')
    for (const after of [undefined, null, '']) {
      await assert.rejects(async () => notes.watch({ after }).next(), /start.*now/)
      await assert.rejects(async () => db.watch({ after }).next(), /start.*now/)
    }
    const feed = notes.watch({ filter: { n: 1 }, timeoutMs: 0 })
    await feed.started
    await notes.insert({ n: 2 })
    await assert.rejects(async () => feed.next(), { code: 'timeout' })
    assert.deepEqual(await notes.changes({ after: feed.cursor }).all(), [])

    const commits = feed.commits()
    await assert.rejects(async () => commits.next(), { code: 'timeout' })
    await notes.insert({ n: 1 })
    assert.equal((await commits.next()).value.records.length, 1)
    await feed.return()
  })
}
