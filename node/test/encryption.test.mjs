// Databases with a master key.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { open } from 'blockdb'
import { folder } from './support/after.mjs'
import { waitUntil } from './support/waiting.mjs'

const marked = '7qXw-Zk3vBn9-hT5mRc1'
const newKey = () => randomBytes(32).toString('base64')

async function isReadable(path) {
  for (const entry of await readdir(path, { withFileTypes: true })) {
    const own = join(path, entry.name)
    if (entry.isFile() ? (await readFile(own)).includes(marked) : await isReadable(own)) return true
  }
  return false
}

test('a database is encrypted and gets another master key', async t => {
  const home = await folder(t)
  const [path, keys, first, second] = [join(home, 'db'), join(home, 'key'), newKey(), newKey()]
  let db = await open(path)
  const notes = await db.createCollection('notes', { compression: 'none' })
  await notes.insert({ text: marked }, { key: 'n-1' })
  await db.close()
  assert.ok(await isReadable(path))

  await writeFile(keys, `${first}\n`)
  db = await open(path, { masterKey: keys })
  await db.encrypt()
  await waitUntil('all files are encrypted', async () => (await db.encryption()).filesLeft === 0)
  const before = (await db.encryption()).masterKey
  await writeFile(keys, `${first}\n${second}\n`)
  assert.notEqual((await db.rotateMasterKey()).masterKey, before)
  await db.close()
  assert.ok(!(await isReadable(path)))

  await assert.rejects(open(path), /BLOCKDB_MASTER_KEY/)
  await assert.rejects(open(path, { masterKey: first }), /replaced/)
  await assert.rejects(open(path, { masterKey: newKey() }), /wrong master key/)
  db = await open(path, { masterKey: second })
  assert.equal((await db.collection('notes').get('n-1')).document.text, marked)
  await db.close()
})
