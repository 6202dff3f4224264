// Restores the backup that a server has stored in a bucket of moto, an S3-compatible server.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { connect, restore } from 'blockdb'
import * as sync from 'blockdb/sync'
import { after, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'

const PLACE = 's3://plain/shop'
const python = process.env.BLOCKDB_MOTO_PYTHON
const skip = !python && 'needs moto, which `cargo xtask test --only node` installs'

/** Runs moto on a loopback port, and sets the variables of AWS for it. */
async function bucket(t) {
  const script = fileURLToPath(new URL('../../server/storage/tests/moto/serve.py', import.meta.url))
  const moto = spawn(python, [script], { stdio: ['pipe', 'pipe', 'ignore'] })
  const ended = once(moto, 'exit')
  // It ends when its standard input is closed.
  after(t, () => moto.stdin.end() && ended)
  for await (const line of createInterface({ input: moto.stdout })) {
    const { env } = process
    ;[env.AWS_ENDPOINT_URL_S3, env.AWS_ACCESS_KEY_ID, env.AWS_SECRET_ACCESS_KEY] = line.split(' ')
    env.AWS_REGION = 'us-east-1'
    delete env.AWS_SESSION_TOKEN
    return
  }
  throw new Error('moto does not start')
}

test('a bucket is restored with the options of a folder', { skip }, async t => {
  const home = await folder(t)
  await bucket(t)
  process.env.BLOCKDB_BACKUP_PLACE = PLACE
  const server = await serve(join(home, 'data'))
  after(t, server.stop)
  const db = await connect(server.url)
  after(t, () => db.close())
  const events = await db.createCollection('events')
  await events.insert({ n: 1 }, { key: 'e-1' })
  await db.backup('')
  const first = await restore(PLACE, join(home, 'first'))
  assert.deepEqual([first.collections[0].records, first.erasures], [1, undefined])

  await events.insert({ n: 2 }, { key: 'e-2' })
  await db.backup('')
  const earlier = sync.restore(PLACE, join(home, 'earlier'), { at: first.time })
  await events.erase(['e-1'], { reason: 'request 1' })
  const newest = await restore(PLACE, join(home, 'newest'), { erasures: await db.erasures() })
  assert.ok(newest.time > first.time)
  // The backup has the erasure already.
  assert.deepEqual(newest.erasures, { records: 0, notApplied: [] })
  const restored = sync.open(join(home, 'newest'))
  after(t, () => restored.close())
  const keys = Array.from(restored.collection('events').scan(), record => record.key)
  assert.deepEqual(keys, ['e-2'])
  assert.deepEqual(earlier, { ...first, since: ['later records of "events" that are left out: 1'] })

  const missing = { code: 'not_found', message: /no backup in s3:\/\/plain\/other/ }
  await assert.rejects(restore('s3://plain/other', join(home, 'none')), missing)
  delete process.env.AWS_SECRET_ACCESS_KEY
  const refused = { code: 'invalid_argument', message: /no credentials/ }
  await assert.rejects(restore(PLACE, join(home, 'none')), refused)
})

test('an open database keeps its backup, and a restore can undo an erasure', async t => {
  const home = await folder(t)
  const backup = join(home, 'backup')
  const first = sync.open(join(home, 'data'), { backup })
  const inserted = first.createCollection('events').insert({ n: 1 }, { key: 'e-1' })
  first.close()
  const second = sync.open(join(home, 'data'), { backup })
  second.collection('events').erase(['e-1'], { reason: 'a mistake' })
  second.close()

  for (const undoRemovals of [false, true]) {
    const path = join(home, `restored-${undoRemovals}`)
    await restore(backup, path, { at: inserted.timestamp, undoRemovals })
    const restored = sync.open(path)
    after(t, () => restored.close())
    assert.equal(restored.collection('events').count(), Number(undoRemovals))
  }
})
