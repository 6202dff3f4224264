// The package is a guest in its process: it must not crash the process or block its end.
//
// Each test runs a program in a new process, because the first load and the exit are its subjects.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import test from 'node:test'
import * as sync from 'blockdb/sync'
import { folder } from './support/after.mjs'
import { TIMEOUT_MS } from './support/waiting.mjs'

const onLinux = { skip: process.platform !== 'linux' && 'the test reads /proc' }

/**
 * Runs `program` in a new process that has not loaded the package. It must end with `status` and report no error.
 * Returns the words that it has printed. Only the source of `program` is used, so it cannot use variables of this file.
 */
function run(program, path, status = 0) {
  const source = `import('./support/waiting.mjs').then(waiting =>
    (${program})({ ...waiting, path: process.argv[1], startWorker: ${startWorker} }))`
  const options = { cwd: import.meta.dirname, encoding: 'utf8', timeout: TIMEOUT_MS }
  const ran = spawnSync(process.execPath, ['-e', source, path], options)
  assert.deepEqual([ran.signal, ran.status, ran.stderr], [null, status, ''], ran.stdout)
  return ran.stdout.split(/\s+/).filter(Boolean)
}

/**
 * For programs: runs `job(data, report)` in a new worker. `reported` resolves to the first argument of `report`, and
 * `ended` to the exit code. Node has then joined the thread, so the system can give its id to the next one.
 */
function startWorker(job, data) {
  const { Worker } = require('node:worker_threads')
  const source = `const { parentPort, workerData } = require('node:worker_threads');
    (${job})(workerData, value => parentPort.postMessage(value))`
  const worker = new Worker(source, { eval: true, workerData: data })
  return {
    reported: new Promise(resolve => worker.once('message', resolve)),
    ended: new Promise(resolve => worker.once('exit', resolve)),
    terminate: () => worker.terminate(),
  }
}

test('the worker that first loads the package can end', async t => {
  async function program({ path, startWorker }) {
    async function job({ entry, path }, report) {
      const db = await require(entry).open(path, { durability: 'none' })
      await db.collection().insert({})
      report(await db.collection().count())
      await db.close()
    }
    for (const entry of ['blockdb/sync', 'blockdb/sync', 'blockdb', 'blockdb', 'blockdb/sync']) {
      const worker = startWorker(job, { entry, path })
      console.log(await worker.reported)
      await worker.ended
    }
    await job({ entry: 'blockdb', path }, console.log)
  }
  assert.deepEqual(run(program, await folder(t)), ['1', '2', '3', '4', '5', '6'])
})

test(
  'the library stays loaded after a worker that has left its database open',
  onLinux,
  async t => {
    async function program({ path, startWorker }) {
      await startWorker(path => require('blockdb/sync').open(path), path).ended
      const maps = require('node:fs').readFileSync('/proc/self/maps', 'utf8')
      console.log(/blockdb.*\.node/.test(maps))
    }
    assert.deepEqual(run(program, await folder(t)), ['true'])
  },
)

test('a worker that ends in a transaction releases its locks and its folder', async t => {
  async function program({ path, startWorker, waitUntil, NEVER_MS }) {
    async function job({ entry, end, path, timeoutMs }, report) {
      const db = await require(entry).open(path)
      globalThis.tx = await db.begin({ timeoutMs })
      await globalThis.tx.collection().insert({}, { key: `${entry}:${end}` })
      report()
      if (end === 'exit') process.exit()
      for (;;) await db.collection().insert({})
    }
    const { open } = require('blockdb')
    const db = await open(path)
    for (const entry of ['blockdb', 'blockdb/sync']) {
      for (const end of ['exit', 'terminate']) {
        const worker = startWorker(job, { entry, end, path, timeoutMs: NEVER_MS })
        await worker.reported
        await (end === 'exit' ? worker.ended : worker.terminate())
        console.log((await db.collection().insert({}, { key: `${entry}:${end}` })).revision)
      }
    }
    await db.close()
    // Other options are refused while a handle of the folder is open.
    const reopen = () => open(path, { durability: 'none' }).catch(() => null)
    await waitUntil('the handles of the workers are closed', reopen)
  }
  assert.deepEqual(run(program, await folder(t)), ['1', '1', '1', '1'])
})

test('a worker that waits for a feed of blockdb/sync can be ended', async t => {
  async function program({ path, startWorker }) {
    function job(path, report) {
      const feed = require('blockdb/sync').open(path).watch()
      report()
      feed.next()
    }
    const terminated = startWorker(job, path)
    const left = startWorker(job, path)
    await Promise.all([terminated.reported, left.reported])
    await terminated.terminate()
    process.exit(7)
  }
  run(program, await folder(t), 7)
})

test('a program exits in the middle of calls', async t => {
  async function program({ path, startWorker, waitUntil, NEVER_MS }) {
    async function write(path) {
      const db = await require('blockdb').open(path)
      for (;;) await db.collection().insert({})
    }
    const db = await require('blockdb').open(path)
    const options = { timeoutMs: NEVER_MS, lockTimeoutMs: NEVER_MS }
    globalThis.holder = await db.begin(options)
    await globalThis.holder.collection().insert({}, { key: 'held' })
    const waiter = await db.begin(options)
    waiter.collection().insert({}, { key: 'held' })
    await waitUntil('a call waits', async () => (await db.stats()).waitingForLocks === 1)
    startWorker(write, path)
    await waitUntil('the worker writes', async () => (await db.collection().count()) >= 10)
    write(path)
    console.log(await db.collection().count())
    process.exit(7)
  }
  const path = await folder(t)
  const [count] = run(program, path, 7)
  const db = sync.open(path)
  assert.ok(db.collection().count() >= Number(count))
  assert.equal(db.collection().get('held'), null)
  db.close()
})

test('a second load shares the open folder, and the handles of the first one still work', async t => {
  async function program({ path }) {
    const databases = []
    for (let load = 0; load < 3; load++) {
      for (const name of Object.keys(require.cache)) delete require.cache[name]
      databases.push(await require('blockdb').open(path, { durability: 'none' }))
    }
    for (const db of databases) {
      await db.transaction(tx => tx.collection().insert({}))
      console.log(await db.collection().count())
      await db.close()
    }
  }
  assert.deepEqual(run(program, await folder(t)), ['1', '2', '3'])
})

test('the package asks for no huge pages, and leaves them to the process', onLinux, async t => {
  async function program({ path }) {
    const read = name => require('node:fs').readFileSync(`/proc/self/${name}`, 'utf8')
    const hugeMappings = /^Size: +(\d+).*\n(?:(?!VmFlags).*\n)*VmFlags:.* hg/gm
    const hugeMib = () =>
      [...read('smaps').matchAll(hugeMappings)].reduce((sum, [, kib]) => sum + (kib >> 10), 0)
    const setting = () => read('status').match(/THP_enabled:.*/)?.[0]
    const before = { hugeMib: hugeMib(), setting: setting() }
    const db = await require('blockdb').open(path, { durability: 'none' })
    // These need further arenas of the allocator.
    const documents = Array.from({ length: 100 }, () => ({ text: 'x'.repeat(1_000_000) }))
    await db.collection().insertMany(documents)
    console.log(hugeMib() - before.hugeMib, setting() === before.setting)
    await db.close()
  }
  const [hugeMib, isSettingKept] = run(program, await folder(t))
  // The allocator maps one table of this size before it can be configured.
  assert.ok(Number(hugeMib) <= 2, hugeMib)
  assert.equal(isSettingKept, 'true')
})
