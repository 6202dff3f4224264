// Tests the example application of docs/guides/node.md.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { after, folder } from './support/after.mjs'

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
