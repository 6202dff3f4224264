// Servers with TLS and tokens, and clusters that lose their leader or have several groups.

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import { after, folder } from './support/after.mjs'
import { cluster, run, serve } from './support/server.mjs'

test('a server with TLS is used with a token and an authority', async t => {
  const dir = await folder(t)
  const [data, certs, token] = ['data', 'certs', 'app.token'].map(name => join(dir, name))
  const ca = join(certs, 'ca.crt')
  run(data, 'certs', certs)
  run(data, 'create', 'events')
  writeFileSync(token, run(data, 'token', 'create', 'app', '--role', 'writer'))
  const { url, stop } = await serve(data, certs)
  after(t, stop)

  const db = await blockdb.connect(url, { token, ca })
  after(t, () => db.close())
  assert.equal((await db.collection('events').insert({}, { key: 'a' })).actor, 'app')
  await assert.rejects(db.dropCollection('events'), { code: 'permission_denied' })
  await assert.rejects(blockdb.connect(url, { ca }), { code: 'unauthenticated' })
  await assert.rejects(blockdb.connect(url, { token }), {
    code: 'unavailable',
    message: /BLOCKDB_CA/,
  })

  const contents = { token: readFileSync(token, 'utf8'), ca: readFileSync(ca, 'utf8') }
  const again = await blockdb.connect(url, contents)
  assert.equal((await again.collection('events').get('a')).actor, 'app')
  await again.close()
})

test('writes continue when the leader is killed', async t => {
  const path = join(await folder(t), 'cluster')
  const { urls, leader, stop } = await cluster(path, { electionMs: 500 })
  after(t, stop)
  const db = await blockdb.connect(urls)
  after(t, () => db.close())
  const events = await db.createCollection('events')
  await events.insert({}, { key: 'before' })
  process.kill(leader, 'SIGKILL')
  await events.insert({}, { key: 'after' })
  assert.deepEqual(
    (await events.scan().all()).map(record => record.key),
    ['after', 'before'],
  )
})

test('a transaction spans the groups of a cluster', async t => {
  const { urls, stop } = await cluster(join(await folder(t), 'cluster'))
  after(t, stop)
  run(urls, 'cluster', 'add-groups', '2')
  run(urls, 'create', 'orders', '--group', '1')
  run(urls, 'create', 'stock', '--group', '2')
  const db = await blockdb.connect(urls)
  after(t, () => db.close())
  await db.transaction(async tx => {
    await tx.collection('orders').insert({ item: 'lamp' }, { key: 'first' })
    await tx.collection('stock').insert({ left: 4 }, { key: 'lamp' })
  })
  assert.equal((await db.collection('orders').get('first')).document.item, 'lamp')
  assert.equal((await db.collection('stock').get('lamp')).document.left, 4)
})
