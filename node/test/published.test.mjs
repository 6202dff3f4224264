// Compares databases with the checkpoints in a folder.

import assert from 'node:assert/strict'
import { access, cp, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { open } from 'blockdb'
import { open as openSync } from 'blockdb/sync'
import { after, folder } from './support/after.mjs'

async function publish(place, note) {
  const [origin, size] = note.split('\n')
  await mkdir(join(place, origin), { recursive: true })
  await writeFile(join(place, origin, `${size.padStart(20, '0')}.checkpoint`), note)
}

test('a log contains its published checkpoint, and a fork does not', async t => {
  const home = await folder(t)
  const [path, fork, audit] = ['data', 'fork', 'audit'].map(name => join(home, name))
  await mkdir(audit)
  const empty = await open(path)
  await empty.createCollection('events')
  await assert.rejects(empty.verifyPublished(audit), { code: 'not_found' })
  await empty.close()
  await cp(path, fork, { recursive: true })

  const db = await open(path)
  after(t, () => db.close())
  await db.collection('events').insert({ n: 1 })
  await publish(audit, await db.collection('events').checkpoint())
  const options = { collection: 'events', verifierKey: await db.verifierKey() }
  assert.deepEqual(await db.verifyPublished(audit, options), {
    checkpoints: 1,
    logs: 1,
    notChecked: [],
  })

  const forked = openSync(fork)
  after(t, () => forked.close())
  forked.collection('events').insert({ n: 2 })
  forked.collection('events').checkpoint()
  const evidence = join(home, 'found')
  assert.throws(() => forked.verifyPublished(audit, { evidence }), { code: 'integrity_violation' })
  await access(`${evidence}.evidence-1`)
})

test('a verification is not clean if it could not compare the checkpoint', async t => {
  const home = await folder(t)
  const [path, older] = ['data', 'older'].map(name => join(home, name))
  const first = await open(path)
  await first.createCollection('events')
  await first.close()
  await cp(path, older, { recursive: true })

  const db = await open(path)
  after(t, () => db.close())
  await db.collection('events').insert({ n: 1 })
  const against = await db.collection('events').checkpoint()
  assert.equal((await db.verify({ against })).isClean, true)

  // A reader cannot know whether the writer has further records.
  const writer = await open(older)
  after(t, () => writer.close())
  const reader = await open(older, { readOnly: true })
  after(t, () => reader.close())
  const { isClean, faults, notCompared } = await reader.collection('events').verify({ against })
  assert.deepEqual([isClean, faults, notCompared.collection], [false, [], 'events'])
})
