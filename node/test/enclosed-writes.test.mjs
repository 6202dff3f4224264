// Writes that the function of a transaction makes through the database. A rollback would not take them back.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { after, database, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'

const REFUSED = { code: 'invalid_argument', message: /a rollback would not take it back/ }

const ways = {
  promises: t => database(t, blockdb),
  sync: t => database(t, sync),
  async server(t) {
    const server = await serve(join(await folder(t), 'data'))
    after(t, server.stop)
    const db = await blockdb.connect(server.url)
    after(t, () => db.close())
    return db
  },
}

for (const [name, open] of Object.entries(ways)) {
  test(`each write through the database is refused inside a function (${name})`, async t => {
    const db = await open(t)
    const Note = z.object({ n: z.int().optional() })
    const notes = await db.createCollection('notes', Note, { revisions: true })
    const file = join(await folder(t), 'notes.jsonl')
    await writeFile(file, '{"n": 1}\n')
    const writes = [
      () => notes.insert({}),
      () => notes.insert({}, { requestId: 'r' }),
      () => notes.put('a', {}),
      () => notes.update('a', () => {}, { default: {} }),
      () => notes.getOrInsert('a', {}),
      () => notes.insertMany([{}]),
      () => db.importFiles('notes', file),
      () => db.run([{ op: 'put', collection: 'notes', key: 'a', document: {} }]),
      () => db.transaction(tx => tx.collection(notes).insert({})),
    ]
    for (const write of writes) {
      await assert.rejects(async () => db.transaction(write), REFUSED, `${write}`)
      await assert.rejects(async () => notes.update('b', write, { default: {} }), REFUSED)
    }
    await assert.rejects(async () => db.transaction(writes[0]), /tx\.collection\("notes"\)/)
    assert.equal(await notes.count(), 0)
  })

  test(`a read, another database and a read-only function are not affected (${name})`, async t => {
    const [db, other] = [await open(t), await open(t)]
    const notes = await db.createCollection('notes')
    await db.transaction(() => notes.insert({}), { readOnly: true })
    await db.transaction(() => other.collection().insert({}))
    assert.equal(await db.transaction(() => notes.count()), 1)
    assert.equal(await other.collection().count(), 1)
  })
}

test('a second handle of the folder is refused too', async t => {
  const data = join(await folder(t), 'data')
  await using db = await blockdb.open(data)
  await using same = await blockdb.open(data)
  await assert.rejects(
    db.transaction(() => same.collection().insert({})),
    REFUSED,
  )
})

test('other code writes while a function waits, and its own code afterwards', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes')
  const [begun, written, ended] = [1, 2, 3].map(() => Promise.withResolvers())
  let later
  const transaction = db.transaction(async () => {
    later = ended.promise.then(() => notes.insert({}))
    begun.resolve()
    await written.promise
  })
  await begun.promise
  written.resolve(await notes.insert({}))
  ended.resolve(await transaction)
  await later
  assert.equal(await notes.count(), 2)
})
