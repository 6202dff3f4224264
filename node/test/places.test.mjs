// Log positions: each form resumes after its record, and is refused in another log.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { after, database, folder } from './support/after.mjs'
import { letTimePassBlocking } from './support/waiting.mjs'

const refused = { code: 'precondition_failed', message: /start again/ }

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`an event is a place to go on from in its own log alone (${name})`, async t => {
    const path = await folder(t)
    const db = await module.open(join(path, 'db'))
    after(t, () => db.close())
    const events = await db.createCollection('events')
    await events.insert({}, { key: 'e-1' })
    await db.backup(join(path, 'backup'))
    for (const key of ['e-2', 'e-3', 'e-4']) await events.insert({}, { key })

    const feed = events.watch({ after: 1 })
    const { record, cursor } = (await feed.next()).value
    await feed.return()
    assert.equal(record.key, 'e-2')
    const places = [cursor, `${record.seq}@${record.timestamp.toISOString()}`]
    for (const place of places) {
      const keys = (await events.changes({ after: place }).all()).map(found => found.key)
      assert.deepEqual(keys, ['e-3', 'e-4'])
    }

    await module.restore(join(path, 'backup'), join(path, 'restored'))
    const again = await module.open(join(path, 'restored'))
    after(t, () => again.close())
    const restored = again.collection('events')
    await assert.rejects(async () => restored.changes({ after: 99 }).all(), refused)
    for (let n = 0; n < 9; n++) await restored.insert({ n })
    for (const place of places) {
      await assert.rejects(async () => restored.changes({ after: place }).all(), refused)
    }
    await assert.rejects(async () => again.changes({ after: cursor }).all(), refused)
  })
}

test('a transaction that has expired is not told as committed', async t => {
  for (const module of [blockdb, sync]) {
    const db = await database(t, module)
    const notes = await db.createCollection('notes', { revisions: true })
    await notes.put('n', { n: 0 })
    const late = async () =>
      db.transaction(
        tx => {
          const put = tx.collection('notes').put('n', { n: 1 })
          letTimePassBlocking(300) // The transaction expires.
          return put
        },
        { timeoutMs: 50 },
      )
    await assert.rejects(late, { code: 'transaction_expired' })
    assert.deepEqual((await notes.get('n')).document, { n: 0 })
  }
})

test('a refused write of blockdb/sync does not wait, and its transaction can commit', async t => {
  const db = await database(t, sync)
  const notes = db.createCollection('notes', { revisions: true })
  // The commit fails if a call is refused only after a wait; see `support/locks.mjs`.
  db.transaction(tx => {
    tx.collection('notes').put('n', { n: 1 })
    assert.throws(() => notes.put('n', { n: 2 }), {
      code: 'invalid_argument',
      message: /not a part of it/,
    })
  })
  assert.deepEqual(notes.get('n').document, { n: 1 })
})
