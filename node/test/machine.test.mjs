// Tests the use of system resources: bytes written, threads, file permissions, compaction.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import * as sync from 'blockdb/sync'
import { after, database, folder } from './support/after.mjs'
import { command } from './support/server.mjs'
import { TIMEOUT_MS } from './support/waiting.mjs'

const skip = process.platform !== 'linux' && 'Linux counts and limits this'

/** Runs a module in a new process, with `path` as its argument. */
const run = (program, path) =>
  spawnSync(process.execPath, ['--input-type=module', '-e', program, path], {
    cwd: import.meta.dirname,
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
  })

/** The number of bytes that this process has written to disks. */
const writtenBytes = () =>
  Number(readFileSync('/proc/self/io', 'utf8').match(/^write_bytes: (\d+)/m)[1])

test('a small durable insert writes 8 KiB at most', { skip }, t => {
  // Temporary folders are often in memory, where Linux counts no written bytes.
  const path = mkdtempSync(join(dirname(command), 'blockdb-'))
  after(t, () => rmSync(path, { recursive: true }))
  const db = sync.open(join(path, 'data'))
  after(t, () => db.close())
  const events = db.createCollection('events', { sealIntervalMs: 600_000 })
  const before = writtenBytes()
  for (let n = 0; n < 200; n++) events.insert({ note: 'x'.repeat(190) })
  const each = (writtenBytes() - before) / 200
  assert.ok(each > 0 && each <= 8 << 10, `${each} bytes`)
})

for (const module of ['blockdb', 'blockdb/sync']) {
  test(`opening fails at the limit of threads (${module})`, { skip }, async t => {
    const path = await folder(t)
    chmodSync(path, 0o777)
    const program = `import { spawnSync } from 'node:child_process'
      import { open } from '${module}'
      spawnSync('prlimit', ['--pid', process.pid, '--nproc=1:1'])
      // The limit does not hold for root.
      if (process.getuid() === 0) process.setuid(65534)
      try {
        await open(process.argv[1] + '/data')
      } catch (error) {
        console.log(error.message)
      }`
    const { stdout, stderr } = run(program, path)
    assert.match(stdout, /^unavailable: .*limit of threads/, stderr)
  })
}

test('writers are slowed while compaction is late', async t => {
  const db = await database(t, sync, { durability: 'none' })
  const events = db.createCollection('events', { flushBytes: 4096 })
  const begun = performance.now()
  while (db.stats().slowdowns.count === 0) {
    assert.ok(performance.now() - begun < TIMEOUT_MS)
    const items = Array.from({ length: 2000 }, () => [randomBytes(8).toString('hex'), {}])
    events.insertMany(items, { batch: 100 })
  }
})

test('files follow the umask, and signing keys are private', async t => {
  const before = process.umask(0o027)
  const path = await folder(t)
  try {
    const db = sync.open(path)
    db.createCollection('events').insert({})
    db.close()
  } finally {
    process.umask(before)
  }
  const rights = { key: new Set(), other: new Set() }
  for (const file of readdirSync(path, { recursive: true })) {
    const found = statSync(join(path, file))
    if (found.isFile()) rights[file.endsWith('.key') ? 'key' : 'other'].add(found.mode & 0o777)
  }
  assert.deepEqual(rights, { key: new Set([0o600]), other: new Set([0o640]) })
})

test('verify hashes the records that a killed writer left', async t => {
  const path = await folder(t)
  const program = `import { open } from 'blockdb/sync'
    const events = open(process.argv[1]).createCollection('events')
    events.insertMany(Array.from({ length: 1500 }, (_, n) => ({ n })))
    process.kill(process.pid, 'SIGKILL')`
  assert.equal(run(program, path).signal, 'SIGKILL')
  const db = sync.open(path, { readOnly: true })
  after(t, () => db.close())
  assert.equal(db.collection('events').count(), 1500)
  const verified = db.verify().collections.find(({ name }) => name === 'events')
  assert.equal(verified.records, 1500)
})

test('a bulk insert refuses documents without the key field', async t => {
  const db = await database(t, sync)
  const orders = db.createCollection('orders', { keyField: 'id' })
  assert.throws(() => orders.insertMany([{ id: 'A-1' }, { cents: 5 }]), {
    code: 'invalid_argument',
    message: /lacks the key field "id".*it is item 1/,
    inserted: 0,
  })
  assert.deepEqual(orders.scan().all(), [])
})
