// Feeds of a read-only database, which lags behind the writer, and many feeds of one client.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import { after, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'
import { TIMEOUT_MS } from './support/waiting.mjs'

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
