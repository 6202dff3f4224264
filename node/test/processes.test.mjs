// Several processes on one folder, as the workers of a service use it.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { connect, open } from 'blockdb'
import * as sync from 'blockdb/sync'
import { after, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'
import { TIMEOUT_MS } from './support/waiting.mjs'

// `BLOCKDB_FULL=1` sends 1,000 requests in each combination.
const isFull = process.env.BLOCKDB_FULL === '1'

/** Runs a program of `support`, with its arguments. */
const run = (program, ...words) => {
  const file = fileURLToPath(new URL(`support/${program}`, import.meta.url))
  const timeout = isFull ? 600_000 : TIMEOUT_MS
  return spawnSync(process.execPath, [file, ...words], { encoding: 'utf8', timeout })
}

test('the workers of a cluster share a folder', async t => {
  const path = join(await folder(t), 'data')
  const { stdout, stderr } = run('workers.mjs', path)
  assert.deepEqual(JSON.parse(stdout || 'null'), { codes: [0, 0], count: 100 }, stderr)
  const db = sync.open(path, { shared: true })
  assert.equal(db.collection('events').count(), 100)
  db.close()
})

test('an error names the option to a process that needs the folder alone', async t => {
  const path = join(await folder(t), 'data')
  const db = await open(path, { shared: true })
  const alone = `import { open } from 'blockdb'; await open(process.argv[1])`
  const { stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', alone, path], {
    cwd: import.meta.dirname,
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
  })
  assert.match(stderr, /locked.*option `shared`/)
  await db.close()
  await assert.rejects(open(path, { shared: true, readOnly: true }), { code: 'invalid_argument' })
})

const SHOPS = [
  'cluster server',
  'threads folder',
  ...(isFull ? ['cluster folder', 'threads server'] : []),
]
for (const [kind, place] of SHOPS.map(it => it.split(' '))) {
  test(`a service with ${kind} stores everything once in a ${place}, over a reload and a stop`, async t => {
    const [path, count] = [join(await folder(t), 'data'), isFull ? 1000 : 40]
    const server = place === 'server' ? await serve(path) : undefined
    after(t, () => server?.stop())
    const { status, stderr } = run('shop.mjs', kind, server?.url ?? path, String(count))
    assert.equal(status, 0, stderr)
    const db = await (server ? connect(server.url) : open(path))
    const keys = (await db.collection().scan().all()).map(it => it.key)
    const lines = (await db.collection('logs').scan().all()).map(it => it.document.msg)
    await db.close()
    assert.deepEqual([keys.length, lines.sort()], [count, keys])
  })
}
