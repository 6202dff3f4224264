// Calls to a server that follow one another. The event loop waits briefly for their responses.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import test from 'node:test'
import { Worker } from 'node:worker_threads'
import * as blockdb from 'blockdb'
import { after, folder } from './support/after.mjs'
import { abortWhenWaiting, waitForLockWaiters } from './support/locks.mjs'
import { serve } from './support/server.mjs'

async function connect(t) {
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const db = await blockdb.connect(url)
  after(t, () => db.close())
  const notes = await db.createCollection('notes', { revisions: true })
  await notes.put('a', { text: 'first' })
  return { url, db, notes }
}

/** Makes calls after which the next one waits. The clock stands still, so that they are quick on any machine. */
async function readInARow(t, notes) {
  const { mock: clock } = t.mock.method(performance, 'now', () => 0)
  for (let count = 0; count < 10; count++) assert.equal((await notes.get('a')).key, 'a')
  clock.restore()
}

test('a loop of quick calls lets the event loop turn', async t => {
  const { notes } = await connect(t)
  let clockMs = 0
  t.mock.method(performance, 'now', () => (clockMs += 0.1))
  let callsInTurn = 0
  let callsInTurnMax = 0
  let next
  const endTurn = () => {
    callsInTurn = 0
    next = setImmediate(endTurn)
  }
  endTurn()
  for (let count = 0; count < 3000; count++) {
    await notes.get('a')
    callsInTurn++
    callsInTurnMax = Math.max(callsInTurnMax, callsInTurn)
  }
  clearImmediate(next)
  // Node itself ends a turn only after 1,000 responses.
  assert.ok(callsInTurnMax < 200, `${callsInTurnMax} calls in one turn`)
})

test('a write that waits for a lock leaves the event loop to its holder, and can be aborted', async t => {
  const { db, notes } = await connect(t)
  const holder = await db.begin()
  await holder.collection('notes').put('a', { text: 'held' })
  await readInARow(t, notes)
  await abortWhenWaiting(db, options => notes.put('a', { text: 'aborted' }, options))
  await waitForLockWaiters(db, 0)
  await readInARow(t, notes)
  const last = notes.put('a', { text: 'last' })
  await waitForLockWaiters(db)
  await holder.commit()
  await last
  const texts = (await notes.history('a')).map(record => record.document.text)
  assert.deepEqual(texts, ['first', 'held', 'last'])
})

test('closing stores a write that has begun, and refuses later calls', async t => {
  const { db, notes } = await connect(t)
  await readInARow(t, notes)
  const write = notes.put('a', { text: 'last' })
  await db.close()
  assert.equal((await write).revision, 2)
  await assert.rejects(notes.get('a'), { code: 'closed' })
})

test('a worker can be terminated during its calls', async t => {
  const { url, notes } = await connect(t)
  const program = `
    const { parentPort, workerData } = require('node:worker_threads')
    require('node:perf_hooks').performance.now = () => 0
    require(workerData.library).connect(workerData.url).then(async db => {
      for (let count = 0; ; count++) {
        await db.collection('notes').get('a')
        if (count === 50) parentPort.postMessage('reading')
      }
    })`
  const workerData = { url, library: createRequire(import.meta.url).resolve('blockdb') }
  for (let round = 0; round < 5; round++) {
    const worker = new Worker(program, { eval: true, workerData })
    await once(worker, 'message')
    await worker.terminate()
  }
  await readInARow(t, notes)
})
