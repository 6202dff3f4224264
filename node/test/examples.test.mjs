// Tests the example applications of docs/guides/node.md.

import assert from 'node:assert/strict'
import { execFile, spawn, spawnSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { cp, mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { DatabaseSync } from 'node:sqlite'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import * as blockdb from 'blockdb'
import { after, folder } from './support/after.mjs'
import { serve } from './support/server.mjs'

const example = name => fileURLToPath(new URL(`../examples/${name}`, import.meta.url))

test('an audit trail is written with each change, and proven to who asks', async t => {
  const path = await folder(t)
  const service = spawn(process.execPath, [example('audit-trail.mjs'), join(path, 'data'), '0'], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(service, 'exit')
  after(t, () => service.kill('SIGKILL'))
  const lines = createInterface({ input: service.stdout })[Symbol.asyncIterator]()
  const url = (await lines.next()).value
  const verifierKey = (await lines.next()).value

  const put = (id, user, document) =>
    fetch(`${url}/documents/${id}`, {
      method: 'PUT',
      headers: { 'x-user': user },
      body: JSON.stringify(document),
    })
  const { entry } = await (await put('c-1', 'ada', { title: 'Contract' })).json()
  assert.equal((await put('c-1', 'bob', { title: 'Contract, signed' })).status, 200)
  assert.deepEqual(await (await fetch(`${url}/documents/c-1`)).json(), {
    title: 'Contract, signed',
  })

  // A request without a user changes nothing and adds no entry.
  assert.equal((await put('c-1', '', { title: 'Nobody' })).status, 422)
  assert.deepEqual(await (await fetch(`${url}/documents/c-1`)).json(), {
    title: 'Contract, signed',
  })
  assert.equal((await fetch(`${url}/documents/c-2`)).status, 404)
  assert.equal((await fetch(`${url}/documents/c-1`, { method: 'PUT', body: '{' })).status, 400)

  const trail = await (await fetch(`${url}/trail/ada`)).json()
  assert.deepEqual(
    trail.map(({ entry: key, document }) => [key, document]),
    [[entry, 'c-1']],
  )

  const receipt = join(path, 'entry.receipt')
  const answer = await fetch(`${url}/receipts/${entry}`)
  await writeFile(receipt, Buffer.from(await answer.arrayBuffer()))
  service.kill('SIGTERM')
  assert.deepEqual(await ended, [0, null])
  const { stdout } = await promisify(execFile)(process.execPath, [
    example('auditor.mjs'),
    receipt,
    verifierKey,
  ])
  assert.match(stdout, /"user":"ada".*\nis entry \d+ of \d+ in the log of trail/)
})

test('the view in SQLite forgets an erased person', async t => {
  const path = await folder(t)
  const viewPath = join(path, 'view.sqlite')
  const keysInView = async () => {
    await promisify(execFile)(process.execPath, [example('view.mjs'), join(path, 'db'), viewPath])
    using view = new DatabaseSync(viewPath)
    const rows = view.prepare('SELECT key FROM records ORDER BY key').all()
    return rows.map(row => row.key)
  }
  await using db = await blockdb.open(join(path, 'db'))
  const users = await db.createCollection('users', { revisions: true, personalKeys: true })
  await users.put('ada@example.com', { name: 'Ada Byron' })
  await users.put('bo@example.com', { name: 'Bo' })
  assert.deepEqual(await keysInView(), ['ada@example.com', 'bo@example.com'])
  await users.erase(['ada@example.com'], { reason: 'request 17' })
  assert.deepEqual(await keysInView(), ['bo@example.com'])
  assert.ok(!(await readFile(viewPath)).includes('Byron'))
  await db.dropCollection('users')
  assert.deepEqual(await keysInView(), [])
})

/** Copies `examples/express` to a new folder with the packages of this one, and checks its types. Returns the path of its program. */
async function installLedger(t) {
  const path = name => fileURLToPath(new URL(name, import.meta.url))
  const project = await folder(t)
  for (const name of ['package.json', 'tsconfig.json', 'src']) {
    await cp(path(`../../examples/express/${name}`), join(project, name), { recursive: true })
  }
  await mkdir(join(project, 'node_modules'))
  await symlink(path('..'), join(project, 'node_modules/blockdb'))
  for (const name of ['express', 'zod', '@types']) {
    await symlink(path(`../node_modules/${name}`), join(project, 'node_modules', name))
  }
  const checked = spawnSync(path('../node_modules/.bin/tsc'), ['-p', project], { encoding: 'utf8' })
  assert.equal(checked.status, 0, checked.stdout)
  return join(project, 'src/main.ts')
}

/** Reads a stream of server-sent events. Returns the id and the data of its first event. */
async function firstEvent(response) {
  let text = ''
  for await (const chunk of response.body.pipeThrough(new TextDecoderStream())) {
    text += chunk
    const [, id, data] = text.match(/^id: (.*)\ndata: (.*)\n\n/) ?? []
    if (id !== undefined) return { id, data: JSON.parse(data) }
  }
  assert.fail(`the feed ended after ${JSON.stringify(text)}`)
}

/** Starts the ledger on the database at `place`, and uses each of its routes. */
async function useLedger(t, program, place, verifierKey) {
  const service = spawn(process.execPath, [program], {
    env: { ...process.env, LEDGER_DATABASE: place, PORT: '0' },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(service, 'exit')
  after(t, () => service.kill('SIGKILL'))
  const lines = createInterface({ input: service.stdout })[Symbol.asyncIterator]()
  const [url] = (await lines.next()).value.match(/http:\S+/)
  const get = async path => (await fetch(url + path)).json()
  async function post(path, body) {
    const headers = { 'content-type': 'application/json' }
    const response = await fetch(url + path, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    })
    return { status: response.status, ...(await response.json()) }
  }

  const signUp = (name, email) => post('/accounts', { name, email, cents: 100 })
  assert.equal((await signUp('ada', 'ada@example.org')).status, 201)
  assert.equal((await signUp('bob', 'bob@example.org')).status, 201)
  for (const [field, taken] of Object.entries({
    name: await signUp('ada', 'other@example.org'),
    email: await signUp('cy', 'ada@example.org'),
  })) {
    assert.deepEqual([taken.status, taken.field], [409, field])
  }
  assert.equal((await signUp('cy', 'no address')).status, 400)
  assert.equal((await signUp('cy', `${'c'.repeat(2000)}@example.org`)).status, 413)
  assert.equal((await fetch(`${url}/accounts/cy`)).status, 404)

  const feed = await fetch(`${url}/feed`)
  const pay = (payee, cents, id = randomUUID()) =>
    post('/transfers', { id, payer: 'ada', payee, cents })
  const first = await pay('bob', 10)
  const second = await pay('bob', 20)
  const rivals = await Promise.all([pay('bob', 40), pay('bob', 40), pay('cy', 1)])
  assert.deepEqual(rivals.map(it => it.status).sort(), [201, 404, 422])
  const paid = rivals.find(it => it.status === 201)
  assert.deepEqual(await pay('bob', 40, paid.key), paid)
  assert.equal((await pay('bob', 1, paid.key)).status, 409)
  assert.equal((await get('/accounts/ada')).cents, 30)
  assert.equal((await get('/accounts/bob')).cents, 170)
  const { total, transfers } = await get('/transfers?page=2&size=2')
  assert.deepEqual([total, transfers.map(it => it.key)], [3, [first.key]])

  const { id, data } = await firstEvent(feed)
  assert.equal(data.key, first.key)
  for (const resumed of [
    await fetch(`${url}/feed?after=${encodeURIComponent(id)}`),
    await fetch(`${url}/feed`, { headers: { 'last-event-id': id } }),
  ]) {
    assert.equal((await firstEvent(resumed)).data.key, second.key)
  }

  assert.equal((await fetch(`${url}/feed?after=1000000`)).status, 400)

  const receipt = await (await fetch(`${url}/transfers/${first.key}/receipt`)).arrayBuffer()
  service.kill('SIGTERM')
  assert.deepEqual(await ended, [0, null])
  const { record } = blockdb.check(new Uint8Array(receipt), { verifierKey })
  assert.deepEqual(record.document, { payer: 'ada', payee: 'bob', cents: 10 })
}

test('the ledger in Express works with a folder and with a server', async t => {
  const program = await installLedger(t)
  for (const isServed of [false, true]) {
    const data = join(await folder(t), 'data')
    const db = await blockdb.open(data)
    const verifierKey = await db.verifierKey()
    await db.close()
    const server = isServed ? await serve(data) : undefined
    after(t, () => server?.stop())
    await useLedger(t, program, server?.url ?? data, verifierKey)
  }
})
