// `db.recovery` reports the state that an open found. Problems also emit a process warning.

import assert from 'node:assert/strict'
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { once } from 'node:events'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { folder } from './support/after.mjs'

/** Creates a database as a killed writer leaves it, with a damaged last write. */
function killed(path) {
  const copy = join(path, 'killed')
  const db = sync.open(join(path, 'db'))
  const events = db.createCollection('events', { sealIntervalMs: 0 })
  events.insert({ n: 1 }, { key: 'e-1' })
  events.insert({ n: 2 }, { key: 'e-2' })
  cpSync(join(path, 'db'), copy, { recursive: true })
  db.close()
  const logs = readdirSync(join(copy, 'log')).filter(name => name.startsWith('wal_'))
  const log = join(copy, 'log', logs.sort().at(-1))
  const data = readFileSync(log)
  data[data.findLastIndex(byte => byte !== 0)] ^= 0x80
  writeFileSync(log, data)
  return { copy, log }
}

test('a damaged last write causes a warning and is reported by recovery', async t => {
  const { copy, log } = killed(await folder(t))
  const warned = once(process, 'warning')
  const db = await blockdb.open(copy)
  const [warning] = await warned
  const { recovery } = db
  assert.equal(warning.name, 'RecoveryWarning')
  assert.match(warning.message, /does not match its checksum/)
  assert.deepEqual(recovery.warnings, [warning.message])
  assert.deepEqual([recovery.damagedWrite, recovery.clean], [true, false])
  assert.equal(recovery.logFile, log)
  assert.ok(recovery.logBytesCut > 0)
  assert.deepEqual((await db.stats()).recovery, recovery)
  await db.close()
  const again = sync.open(copy)
  assert.deepEqual([again.recovery.clean, again.recovery.warnings], [true, []])
  again.close()
})

test('the damage of a backup is found and then repaired', async t => {
  const path = await folder(t)
  const backup = join(path, 'backup')
  await assert.rejects(blockdb.verifyBackup(backup), { code: 'not_found' })
  const db = sync.open(join(path, 'db'))
  db.backup(backup)
  const { time } = sync.restore(backup, join(path, 'again'))
  assert.deepEqual(sync.verifyBackup(backup), {
    place: backup,
    states: [{ time, isPartial: false }],
    masterKey: null,
    faults: [],
    notMarked: null,
  })

  const lost = join(backup, 'shard', '0', 'restart')
  rmSync(lost)
  const { faults } = await blockdb.verifyBackup(backup)
  assert.deepEqual(
    faults.map(fault => fault.file),
    [lost],
  )
  db.backup(backup)
  assert.deepEqual(sync.verifyBackup(backup).faults, [])
  db.close()
})
