// Contended writes with random aborts. `BLOCKDB_FULL=1` makes 100,000 of them.

import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import test from 'node:test'
import * as blockdb from 'blockdb'
import { database } from './support/after.mjs'
import { timeOutWhenWaiting, waitForLockWaiters } from './support/locks.mjs'
import { letTimePass } from './support/waiting.mjs'

const WRITES = process.env.BLOCKDB_FULL === '1' ? 100_000 : 600
const CALLERS = [0, 1, 2, 3]

async function write(notes, caller) {
  for (let number = 0; number < WRITES / CALLERS.length; number++) {
    const [key, note] = [`k-${Math.random() < 0.5}`, { caller, number }]
    const controller = new AbortController()
    const { signal } = controller
    const call =
      Math.random() < 0.8
        ? notes.put(key, note, { signal })
        : notes.update(key, () => note, { default: {}, signal })
    const when = [queueMicrotask, setImmediate, setTimeout][Math.floor(Math.random() * 6)]
    when?.(() => controller.abort())
    await call.catch(error => assert.equal(error.name, 'AbortError'))
  }
}

test('an aborted write never follows a later one of its caller', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  await Promise.all(CALLERS.map(caller => write(notes, caller)))
  const last = CALLERS.map(() => -1)
  let count = 0
  for await (const { document } of notes.changes()) {
    assert.ok(document.number > last[document.caller], JSON.stringify(document))
    last[document.caller] = document.number
    count++
  }
  assert.ok(count > WRITES / 3)
})

test('an erasure that is abandoned while it waits for a lock erases nothing', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const holder = await db.begin()
  await holder.collection('notes').put('n', { text: 'kept' })
  const erase = options => notes.erase('n', { reason: 'request', allRevisions: true, ...options })
  await timeOutWhenWaiting(t, db, erase)
  await holder.commit()
  // This write gets the lock after the erasure.
  await notes.put('n', { text: 'new' })
  assert.equal(await notes.count({ text: 'kept' }, { allRevisions: true }), 1)
})

test('an aborted restore does not lock out the next call', async t => {
  const db = await database(t, blockdb)
  const folder = mkdtempSync(`${tmpdir()}/blockdb-`)
  t.after(() => rmSync(folder, { recursive: true }))
  await db.collection().insertMany(Array.from({ length: 500 }, (_, n) => ({ n })))
  await db.backup(`${folder}/backup`)
  for (const when of [queueMicrotask, setImmediate, setTimeout]) {
    const [path, controller] = [`${folder}/${when.name}`, new AbortController()]
    when(() => controller.abort())
    await blockdb
      .restore(`${folder}/backup`, path, { signal: controller.signal })
      .catch(error => assert.equal(error.name, 'AbortError'))
    // A restore that had not begun creates no folder. Any other one is complete.
    const restored = existsSync(path) ? 500 : 0
    const next = await blockdb.open(path)
    await next.collection().insert({})
    assert.equal(await next.collection().count(), restored + 1)
    await next.close()
  }
})

test('a timeout that is too long for a timer does not end a call', async t => {
  const db = await database(t, blockdb)
  const notes = await db.createCollection('notes', { revisions: true })
  const holder = await db.begin()
  await holder.collection('notes').put('n', {})
  const writing = notes.put('n', {}, { timeoutMs: 2 ** 31 })
  await waitForLockWaiters(db)
  // A timer that overflows fires after 1 ms, and so before this one.
  await letTimePass(1)
  await holder.commit()
  assert.equal((await writing).revision, 2)
})

test('close awaits the writes that were started', async t => {
  const db = await database(t, blockdb)
  // The clock stands still. After a pause of the machine, `close` would take the writes for stuck.
  t.mock.method(performance, 'now', () => 0)
  const calls = Array.from({ length: 200 }, (_, n) => db.collection().insert({ n }))
  await db.close()
  assert.equal((await Promise.all(calls)).length, 200)
})
