// Imports and exports files, with folders and servers. The command's tests cover the formats.

import assert from 'node:assert/strict'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { after, database, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'
import { waitForLockWaiters } from './support/locks.mjs'

const BORN = new Date('1815-12-10T00:00:00Z')

const places = {
  'a folder': t => database(t, blockdb),
  'blockdb/sync': t => database(t, sync),
  'a server': async t => {
    const server = await serve(join(await folder(t), 'data'))
    after(t, () => server.stop())
    const db = await blockdb.connect(server.url)
    after(t, () => db.close())
    return db
  },
}

async function written(t, name, text) {
  const path = join(await folder(t), name)
  await writeFile(path, text)
  return path
}

const numbers = (start, end) =>
  Array.from({ length: end - start }, (_, n) => `{"n":${start + n}}\n`).join('')

/** Checks that a call fails with this code, and that its message contains `text`. */
async function refused(call, code, text) {
  await assert.rejects(
    async () => call(),
    error => {
      assert.equal(error.code, code, error.message)
      assert.ok(error.detail.includes(text), error.detail)
      return true
    },
  )
}

for (const [place, open] of Object.entries(places)) {
  test(`an export is imported with its revisions and types, with ${place}`, async t => {
    const [db, file] = [await open(t), join(await folder(t), 'people.jsonl.gz')]
    const people = await db.createCollection('people', { revisions: true })
    await people.put('ada', { born: BORN })
    await people.put('ada', { born: BORN, photo: Buffer.from([0, 255]) })
    const { exported, next } = await db.exportFile('people', file)
    assert.equal(exported, 2)

    const report = await db.importFiles('copy', file)
    assert.deepEqual([report.inserted, report.rejected], [2, 0])
    assert.deepEqual([report.read, report.leftOut], [2, 0])
    assert.match(report.notes[0], /asIs: true stores the lines unchanged/)
    const documents = async name =>
      (await db.collection(name).history('ada')).map(record => record.document)
    assert.deepEqual(await documents('copy'), await documents('people'))

    await people.put('bob', { height: 2 })
    await db.exportFile('people', `${file}.new`, { after: next, documents: true })
    assert.equal(await readFile(`${file}.new`, 'utf8'), '{"height":2}\n')
  })

  test(`an added field keeps equal rows apart, with ${place}`, async t => {
    const db = await open(t)
    const file = await written(t, 'a.csv', 'text,amount\nfee,5\n')
    const load = async account =>
      (await db.importFiles('c', file, { onExisting: 'skip', addFields: { account } })).inserted
    assert.deepEqual([await load('a'), await load('b'), await load('a')], [1, 1, 0])
  })

  test(`a refused file creates no collection and the advice works, with ${place}`, async t => {
    const db = await open(t)
    const file = await written(t, 'a.json', '{"shop": 1, "data": [{"id": "a"}, {"id": "b"}]}')
    const load = options => db.importFiles('c', file, { keyField: 'id', ...options })
    await refused(load, 'invalid_argument', 'add recordsAt: "data" (each item is a record')
    assert.deepEqual(await db.collections(), [])
    assert.equal((await load({ recordsAt: 'data' })).inserted, 2)
    const advice = 'db.collection("c").configure({ revisions: true })'
    await refused(() => load({ onExisting: 'revise' }), 'invalid_argument', advice)
  })

  test(`an import with a state file continues after an error, with ${place}`, async t => {
    const [db, home] = [await open(t), await folder(t)]
    const logs = join(home, 'logs')
    await mkdir(logs)
    await writeFile(join(logs, 'a.jsonl'), `${numbers(0, 25)}{"n":`)
    const load = () => db.importFiles('log', [logs], { state: join(home, 'state'), batch: 10 })
    await refused(load, 'invalid_argument', '20 records were stored')
    await writeFile(join(logs, 'a.jsonl'), numbers(0, 30))
    assert.equal((await load()).inserted, 10)
    assert.equal(await db.collection('log').count(), 30)
    assert.deepEqual((await load()).notes, ['1 of 1 files are stored already'])
  })
}

test('a rejected row ends the import unless it is skipped, and the notes arrive in both cases', async t => {
  const db = await database(t, blockdb)
  const file = await written(t, 'a.csv', 'id;amount\na;12,5\nb;2\na;3\n')
  const options = { keyField: 'id', types: { amount: 'float' }, header: undefined }
  const note = 'the input is a table with the columns id (text), amount (float)'
  await refused(() => db.importFiles('c', file, options), 'duplicate_key', note)
  const { inserted, errors, notes } = await db.importFiles('c', file, {
    ...options,
    onError: 'skip',
  })
  assert.deepEqual([inserted, notes[0]], [2, note])
  assert.deepEqual(
    errors.map(({ file, line, code }) => [file, line, code]),
    [[null, 4, 'duplicate_key']],
  )
  assert.equal((await db.collection('c').get('a')).document.amount, 12.5)
})

test('a preview keeps the names of fields and stores nothing', async t => {
  const db = await database(t, blockdb)
  const file = await written(t, 'a.jsonl', '{"user_id": "a", "created_at": "today"}\n')
  const preview = await db.previewImport('c', file, { keyField: 'user_id' })
  assert.deepEqual([preview.documents, preview.keyField, preview.hasKeys], [1, 'user_id', true])
  assert.deepEqual(preview.first, [{ key: 'a', document: { user_id: 'a', created_at: 'today' } }])
  assert.deepEqual(await db.collections(), [])
})

test('an export takes filters and times, and writes tables', async t => {
  const [db, file] = [await database(t, blockdb), join(await folder(t), 'out')]
  await db.collection().insert({ user: 'u1', born: BORN })
  await db.collection().insert({ user: 'u2' })
  const write = options => db.exportFile('default', file, options)
  await write({ format: 'csv', fields: 'user', filter: { born: BORN }, since: '1h' })
  assert.equal(await readFile(file, 'utf8'), '\ufeffuser\nu1\n')
  await assert.rejects(write({ format: 'csv', fields: '$key,user' }), /must be a list of names/)
  assert.equal((await write({ until: BORN })).exported, 0)
  assert.deepEqual((await write({ format: 'parquet', fields: ['usr'] })).notes, [
    'no document has the field "usr"',
  ])
  assert.equal((await readFile(file)).toString('latin1', 0, 4), 'PAR1')
})

test('an invalid option is named as in JavaScript', async t => {
  const db = await database(t, blockdb)
  for (const [options, text] of [
    [{ key_field: 'id' }, 'there is no option "key_field"; options are addFields, asIs'],
    [{ types: { n: Number } }, '"bool" or "timestamp", got {"n":"class Number"}'],
    [{ missingMax: 1.5 }, 'missingMax must be a whole number from 0, got 1.5'],
    [{ markMissing: true }, 'markMissing: true needs onExisting: "revise"'],
  ]) {
    await refused(() => db.importFiles('c', 'a.json', options), 'invalid_argument', text)
  }
  await refused(() => db.importFiles('c'), 'invalid_argument', 'files must be a string')
  await refused(() => db.importFiles('c', []), 'invalid_argument', 'the list of files is empty')
})

test('the event loop runs during an import, and an aborted one is resumed at once', async t => {
  const db = await database(t, blockdb)
  const file = await written(t, 'a.jsonl', numbers(0, 3000))
  const [state, abort] = [`${file}.state`, new AbortController()]
  const counted = await db.createCollection('c')
  // The import cannot pass a document that would change the result of this query.
  const holder = await db.begin()
  await holder.collection('c').count({ n: 10 })
  const first = db.importFiles('c', file, { state, batch: 1, signal: abort.signal })
  await waitForLockWaiters(db)
  abort.abort()
  await assert.rejects(first, { name: 'AbortError' })
  const [{ inserted }] = await Promise.all([db.importFiles('c', file, { state }), holder.commit()])
  assert.ok(inserted > 0 && inserted < 3000, `${inserted}`)
  assert.equal(await counted.count(), 3000)
})
