// A database whose first segment is in an archive in a folder.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import test from 'node:test'
import { open } from 'blockdb'
import { after, folder } from './support/after.mjs'
import { run } from './support/server.mjs'

test('a backup with references warns, and the archive has no unused objects', async t => {
  const home = await folder(t)
  const data = join(home, 'data')
  const first = await open(data)
  after(t, () => first.close())
  const events = await first.createCollection('events', { blockRecords: 2 })
  // A segment closes at 8 MiB of records.
  await events.insertMany(Array(50).fill({ pad: 'x'.repeat(200_000) }), { batch: 10 })
  await first.close()
  run(data, 'archive', '--to', join(home, 'old'), '--after', '0s', '--backups', 'references')

  const db = await open(data)
  after(t, () => db.close())
  const warned = once(process, 'warning')
  assert.ok((await db.backup(join(home, 'backup'))).referred > 0)
  const [warning] = await warned
  assert.equal(warning.name, 'BackupWarning')
  assert.match(warning.message, /a restore needs the archive/)

  assert.match((await db.archive({ takeOver: true })).notes[0], /owns the objects/)
  const found = await db.archive({ clean: true })
  assert.ok(found.checked > 0)
  assert.deepEqual([found.unused, found.isDeleted], [[], false])
  assert.equal((await db.archive({ clean: true, confirm: true })).isDeleted, true)
})
