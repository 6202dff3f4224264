// The views Trust and Operate.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  closeSync,
  openSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { delimiter, join } from 'node:path'
import { after, test } from 'node:test'
import { cluster } from '../../../../node/test/support/server.mjs'
import { waitUntil } from '../../../../node/test/support/waiting.mjs'
import {
  assertAccessible,
  blockdb,
  COMMAND,
  download,
  finish,
  open,
  serve,
  settled,
  start,
  temporaryFolder,
} from './harness.mjs'
import { ask, button } from './investigate.mjs'

after(finish)

const MARKUP = '<img src=x onerror=alert(1)>'
const NARROW = { viewport: { width: 360, height: 740 }, colorScheme: 'dark' }

/** A database whose collection `orders` has one record. */
function database(name = 'data') {
  const folder = join(temporaryFolder(), name)
  blockdb('--db', folder, 'create', 'orders')
  blockdb('--db', folder, 'insert', 'orders', '{"cents": 1200}')
  return folder
}

const card = (page, name) =>
  page.locator('.card').filter({ has: page.getByRole('heading', { name, exact: true }) })

/** The state and the time of a fact in Trust. */
const fact = (page, collection, name) =>
  card(page, collection).locator('.trust-fact').filter({ hasText: name })

/** The ledger file that has the record of `orders`. */
function ledgerOf(folder) {
  const ledgers = readdirSync(folder, { recursive: true }).filter(it => it.includes('blockchain_'))
  return ledgers.map(it => join(folder, it)).find(it => readFileSync(it).includes('cents'))
}

/** Overwrites that record. */
function damage(folder) {
  const ledger = ledgerOf(folder)
  const file = openSync(ledger, 'r+')
  writeSync(file, Buffer.alloc(16), 0, 16, readFileSync(ledger).indexOf('cents') - 8)
  closeSync(file)
}

async function verify(page) {
  await page.getByRole('link', { name: 'Operate' }).press('Enter')
  await page.getByRole('button', { name: 'Verify' }).press('Enter')
}

test('Trust shows what is missing, and its command works in a shell', async () => {
  const folder = database(`it's <b> $HOME`)
  const page = await open((await start('--db', folder, 'ui', '--no-open')).url)
  await page.getByRole('link', { name: 'Trust' }).click()
  const states = async () => {
    await page.locator('.trust-state').first().waitFor()
    return page.locator('.trust-state').allTextContents()
  }
  assert.deepEqual(await states(), ['Up to date', 'Missing', 'Not known', 'Not known', 'Not known'])
  await page.getByText('4 open, 1 claimed by the server').waitFor()
  assert.equal(await page.locator('.good').count(), 0)
  await assertAccessible(page)

  const programs = temporaryFolder()
  symlinkSync(COMMAND, join(programs, 'blockdb'))
  const line = await page.locator('code', { hasText: 'backup /mnt/backup' }).textContent()
  const env = { ...process.env, PATH: `${programs}${delimiter}${process.env.PATH}` }
  execFileSync('sh', ['-c', line.replace('/mnt', programs)], { env, stdio: 'pipe' })

  await page.getByRole('link', { name: 'Open the verification' }).first().click()
  await button(page, 'Verify').click()
  await page.getByText(/^No faults\. Read 1 record of “orders” in .* at [\d :-]+ UTC/).waitFor()
  await page.getByLabel('What to verify').selectOption('')
  await page.getByText('No faults.').waitFor({ state: 'detached' })
  await page.getByRole('link', { name: 'Trust' }).click()
  assert.equal((await states())[3], 'Up to date')
  assert.deepEqual(page.faults, [])
})

test('copies next to the database do not count, and the auditor gets a file', async () => {
  const folder = database()
  const settings = join(folder, '..', 'blockdb.toml')
  writeFileSync(
    settings,
    `[backup]\nplace = '${folder}-backup'\n[publish]\nplace = '${folder}-notes'`,
  )
  const server = await serve(folder, '--config', settings)
  const page = await open(`${server.url}/console#trust`)
  await page.getByText('On this disk').nth(1).waitFor()
  await page.getByText('are lost with it').waitFor()
  const file = await download(page, page.getByRole('button', { name: 'Save auditor’s file' }))
  assert.match(readFileSync(file, 'utf8'), /\/orders\n\d+\n/)
  blockdb('--db', server.url, 'verify', '--verifier-key', file)
  await page.getByText('proves nothing against its operator').waitFor()
  await assertAccessible(page)

  // A newer collection reaches the backup without a command.
  blockdb('--db', server.url, 'create', 'newer')
  blockdb('--db', server.url, 'verify', 'newer')
  await waitUntil('the backup has the newer collection', async () => {
    await page.reload()
    return (await fact(page, 'newer', 'Backed up').textContent()).includes('Last backup')
  })
  await fact(page, 'newer', 'Verified').getByText('Last run').waitFor()
})

test('Trust labels the time of a failed job, and advises only what the role may do', async () => {
  const server = await serve(database(), '--auth')
  const at = new Date(Date.now() - 9.5 * 3_600_000).toISOString()
  const changes = {
    signed: { state: 'partial', command: ['checkpoint', 'orders'] },
    witnessed: { state: 'failed', at },
    verified: { state: 'unknown' },
    backed_up: { state: 'partial', command: ['backup', '--now'] },
  }
  for (const [role, steps] of [
    ['reader', [/checkpoint orders.*BLOCKDB_TOKEN/, /role auditor/, /role operator/]],
    ['operator', [/role reader/, /role auditor/, /backup --now.*BLOCKDB_TOKEN/]],
  ]) {
    const { token } = await server.call('POST', '/v1/access/tokens', { name: role, roles: [role] })
    const page = await open(`${server.url}/console#trust`, { token })
    await page.route('**/orders/trust?*', async route => {
      const json = await (await route.fetch()).json()
      for (const it of json.facts) Object.assign(it, { setting: null }, changes[it.name])
      await route.fulfill({ json })
    })
    await page.reload()
    await fact(page, 'orders', 'Witnessed').getByText('Last cosignature 9 hours ago').waitFor()
    const shown = await card(page, 'orders').locator('.trust-help').allTextContents()
    assert.equal(shown.length, steps.length)
    for (const [index, step] of steps.entries()) assert.match(shown[index], step)
    await page.close()
  }
})

test('no mark stays green while the server is silent or fails', async () => {
  const page = await open(`${(await serve(database())).url}/console#operate`)
  await page.clock.install()
  await page.reload()
  const green = page.locator('.good')
  const alert = card(page, 'Alerts').getByRole('alert')
  await green.first().waitFor()
  await page.route('**/health/ready', route => route.fulfill({ status: 502 }))
  await page.clock.runFor(5000)
  await alert.waitFor()
  assert.equal(await green.count(), 0)
  await page.unrouteAll()
  await page.clock.runFor(5000)
  await green.first().waitFor()

  // The first alert belongs to the whole page, so it also appears in views that do not reload.
  await page.route(/\/(v1|health)\//, () => {})
  const silence = page.locator('main > [role=alert]').or(alert).getByText('does not respond')
  await waitUntil('the requests have reached their limit', async () => {
    await page.clock.runFor(10_000)
    return (await silence.count()) === 2
  })
  assert.equal(await green.count(), 0)
  assert.deepEqual(page.faults, [])
})

test('Trust and empty results show who has erased records', async () => {
  const folder = database()
  for (const key of ['o-1', 'o-2']) blockdb('--db', folder, 'insert', 'orders', '--key', key, '{}')
  const token = blockdb(
    '--db',
    folder,
    'token',
    'create',
    'mallory',
    '--role',
    'eraser',
    '--role',
    'reader',
  )
  const server = await serve(folder, '--auth')
  const tokenFile = join(folder, '..', 'token')
  writeFileSync(tokenFile, token)
  blockdb(
    '--db',
    server.url,
    '--token-file',
    tokenFile,
    'erase',
    'orders',
    'o-1',
    '--reason',
    'r',
    '--yes',
  )
  const page = await open(`${server.url}/console#trust`, { token })
  const erased = page.getByText(/^1 record erased at .* by “mallory”$/)
  await erased.waitFor()
  for (const [key, subject] of [
    ['o-1', 'with this key'],
    ['o-3', 'of this collection'],
  ]) {
    await ask(page, { collection: 'orders', filter: `{"$key":"${key}"}` })
    await page.getByText(`Records ${subject} were removed`).waitFor()
    await erased.waitFor()
  }
  await assertAccessible(page)
  assert.deepEqual(page.faults, [])
})

test('saved evidence says what it proves, also that no record matches', async () => {
  const folder = database()
  blockdb('--db', folder, 'configure', 'orders', 'provable=true')
  const keys = join(folder, '..', 'verifier.key')
  writeFileSync(keys, blockdb('--db', folder, 'verifier-key'))
  const page = await open(`${(await serve(folder)).url}/console`)
  for (const [question, label, meaning] of [
    [{ filter: '{"$key":"none"}' }, 'Prove that none exists', 'the proof that no record matches'],
    [{ from: '2020-01-01' }, 'Save evidence', 'the proof that no other record matches'],
    [{ filter: '{"cents":1200}' }, 'Save evidence', 'does not prove that no other record matches'],
  ]) {
    await ask(page, { collection: 'orders', ...question })
    const file = await download(page, button(page, label))
    await page.getByText(meaning).waitFor()
    assert.match(blockdb('check', file, '--verifier-key', keys), /^verdict\t(?!not proven)/m)
  }
})

test('damage appears in the verification and in Trust', async () => {
  const folder = database()
  damage(folder)
  const page = await open((await start('--db', folder, 'ui', '--no-open')).url, NARROW)
  await verify(page)
  await page
    .getByRole('alert')
    .getByText(/^\d+ faults?\./)
    .waitFor()
  await assertAccessible(page)
  await page.getByRole('link', { name: 'Trust' }).click()
  await page.getByText('Data is damaged').waitFor()
  await page.getByText('blockdb --db FOLDER repair').waitFor()
  await assertAccessible(page)
})

test('a node of a cluster verifies its own replicas, whichever node leads', async t => {
  const folder = temporaryFolder()
  const nodes = await cluster(folder)
  t.after(nodes.stop)
  const urls = nodes.urls.split(',')
  const run = (...args) => blockdb('--db', nodes.urls, ...args)
  run('create', 'orders')
  run('cluster', 'add-groups', '1')
  run('cluster', 'move', 'orders', '--to', '1')
  run('insert', 'orders', '{"cents": 1200}')
  run('checkpoint', 'orders')
  const { groups } = await (await fetch(`${urls[0]}/health/groups`)).json()
  const node = (groups[1].leader % 3) + 1
  const files = join(folder, `node-${node}`)
  await waitUntil('the follower has the block', () => ledgerOf(files))
  damage(files)

  const page = await open(`${urls[node - 1]}/console#operate`)
  for (const [collection, subject] of [
    ['', 'the whole database'],
    ['orders', '“orders”'],
  ]) {
    await page.getByLabel('What to verify').selectOption(collection)
    await button(page, 'Verify').click()
    await page.getByText(new RegExp(`^\\d+ faults?\\. .* of ${subject} on node ${node} `)).waitFor()
    await page.getByText('Verify each node').waitFor()
  }
  await page.getByRole('link', { name: 'Trust' }).click()
  await fact(page, 'orders', `Verified on node ${node}`).getByText('Failed').waitFor()
  await page.getByText(`blockdb cluster remove ${node}`).waitFor()
  await assertAccessible(page)
})

test('Operate offers each role only its parts, and keeps markup as text', async () => {
  const folder = database()
  blockdb('--db', folder, 'hold', 'set', 'orders', 'case-17')
  const server = await serve(folder, '--auth')
  const enter = async (role, options) => {
    const { token } = await server.call('POST', '/v1/access/tokens', { name: role, roles: [role] })
    const page = await open(`${server.url}/console#operate`, { token, ...options })
    await page.getByText(/1 hold|case-17/).waitFor()
    await settled(page)
    return { page, token, parts: await page.locator('.card h2').allTextContents() }
  }

  const operator = await enter('operator')
  assert.deepEqual(operator.parts, ['Alerts', 'Requests', 'Holds and retention'])
  await operator.page.getByText('case-17').waitFor()
  await assertAccessible(operator.page)

  const path = `/v1/collections/${encodeURIComponent(MARKUP)}/records`
  await assert.rejects(server.call('GET', path, undefined, operator))
  const auditor = await enter('auditor', NARROW)
  assert.deepEqual(auditor.parts, ['Verification', 'Holds and retention', 'Audit log'])
  await card(auditor.page, 'Audit log').getByText(MARKUP).waitFor()
  await assertAccessible(auditor.page)

  // The auditor's page reads the audit log, and the operator sees these reads.
  await server.call('GET', '/v1/collections/_audit/records', undefined, auditor)
  await operator.page.getByText(/^Half within [\d.]+ m?s/).waitFor()

  // A verification that has not answered can be cancelled.
  await auditor.page.route('**/v1/verify?*', () => {})
  await auditor.page.getByRole('button', { name: 'Verify' }).press('Enter')
  const aborted = auditor.page.waitForEvent('requestfailed', it => it.url().includes('/verify?'))
  await auditor.page.getByRole('button', { name: 'Cancel' }).press('Enter')
  await aborted
  await auditor.page.getByText('The verification was cancelled.').waitFor()
  assert.deepEqual([...operator.page.faults, ...auditor.page.faults], [])

  await server.stop()
  await card(operator.page, 'Requests').getByText('The server does not respond').waitFor()
})
