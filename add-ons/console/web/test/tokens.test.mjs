// The sign-in, and what the console offers to each role.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import {
  assertAccessible,
  blockdb,
  finish,
  open,
  serve,
  settled,
  temporaryFolder,
} from './harness.mjs'
import { ask, button, cells, counts, search } from './investigate.mjs'

const tokens = {}
let server

before(async () => {
  const folder = join(temporaryFolder(), 'db')
  const run = (...args) => blockdb('--db', folder, ...args)
  for (const name of ['orders', 'salaries']) run('create', name)
  run('role', 'set', 'looker', 'read@orders')
  for (const role of ['writer', 'auditor', 'looker']) {
    tokens[role] = run('token', 'create', `the-${role}`, '--role', role)
  }
  server = await serve(folder, '--auth')
  const write = (path, body) => server.call('POST', path, body, { token: tokens.writer })
  const insert = (_, n) => ({ op: 'insert', collection: 'orders', key: `o-${n}`, document: { n } })
  await write('/v1/transactions', Array.from({ length: 300 }, insert))
})
after(finish)

const offered = (page, name) => page.getByRole('button', { name }).count()

test('the sign-in keeps the question, and the token stays in the tab', async () => {
  const page = await open(`${server.url}/console#investigate?collection=orders&filter={"n":7}`)
  const addresses = []
  page.on('request', request => addresses.push(request.url()))
  await page.getByLabel('Token').fill('wrong')
  await page.keyboard.press('Enter')
  await page.getByRole('alert').waitFor()
  await assertAccessible(page)
  await page.getByLabel('Token').fill(` ${tokens.writer} `)
  await page.keyboard.press('Enter')
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, '$actor'), ['the-writer'])
  await page.locator('.opener').click()
  await button(page, 'History').click()
  await page.getByText('Written by the-writer.').waitFor()

  const lasting = await page.context().storageState({ indexedDB: true })
  assert.ok(!JSON.stringify([lasting, addresses, page.url()]).includes(tokens.writer))
  await button(page, 'Sign out').click()
  await page.getByLabel('Token').waitFor()
  assert.equal(await page.evaluate(() => sessionStorage.length), 0)
  await page.close()
})

test('each role sees the views that the manual lists', async () => {
  const manual = readFileSync(
    new URL('../../../../docs/guides/console.md', import.meta.url),
    'utf8',
  )
  const rows = [...manual.matchAll(/^\| `(\w+)` \| (.*) \|$/gm)]
  assert.equal(rows.length, 6)
  for (const [, role, row] of rows) {
    const { token } = await server.call('POST', '/v1/access/tokens', {
      name: `a-${role}`,
      roles: [role],
    })
    const page = await open(`${server.url}/console`, { token })
    await settled(page)
    const cells = row.split(' | ')
    assert.deepEqual(
      await page.getByRole('navigation').getByRole('link').allTextContents(),
      ['Investigate', 'Trust', 'Operate'].filter((_, index) => cells[index] !== 'no'),
      role,
    )
    assert.deepEqual(page.faults, [])
    await page.close()
  }
})

test('an auditor sees records, proofs and the audit log, and no request is refused', async () => {
  const page = await open(`${server.url}/console`, { token: tokens.auditor })
  await ask(page, { collection: 'orders' })
  await button(page, 'Show more').click()
  await page.getByRole('cell', { name: 'o-200', exact: true }).waitFor()
  assert.deepEqual(
    await cells(page, 'n'),
    Array.from({ length: 100 }, (_, n) => String(299 - n)),
  )
  await search(page, '{"n": {"$in": [0, 100, 299]}}')
  assert.deepEqual(await cells(page, 'n'), ['299', '100', '0'])
  await page.locator('.opener').last().click()
  await button(page, 'Proof').click()
  await button(page, 'Save receipt').click()
  await page.getByText('The server has signed this root.').waitFor()
  assert.equal(await offered(page, /Export|Save evidence|History/), 3)

  await ask(page, { collection: '_audit' })
  await page.getByRole('slider').waitFor()
  assert.equal(await page.getByRole('alert').count(), 0)
  assert.deepEqual(page.faults, [])
  await page.close()
})

test('a token for reading one collection is offered nothing else, until it is revoked', async () => {
  const page = await open(`${server.url}/console`, { token: tokens.looker })
  await counts(page, '300 records')
  assert.deepEqual(await page.getByLabel('Collection').locator('option').allTextContents(), [
    'orders',
  ])
  await page.locator('.opener').first().click()
  await button(page, 'History').click()
  assert.equal(await offered(page, /Save evidence|Proof/), 0)
  for (const view of await page.getByRole('navigation').getByRole('link').all()) {
    await view.click()
    await page.getByRole('heading', { name: await view.innerText(), level: 1 }).waitFor()
    await settled(page)
  }
  await ask(page, { collection: 'salaries' })
  await page.getByText('This collection is not available').waitFor()
  assert.deepEqual(page.faults, [])

  await server.call('DELETE', '/v1/access/tokens/the-looker')
  await ask(page, { collection: 'orders' })
  await page.getByLabel('Token').waitFor()
})
