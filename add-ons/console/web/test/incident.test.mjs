// The first minutes of a user: start the demo, find its incident by clicking, and hand over evidence.

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { gzipSync } from 'node:zlib'
import {
  assertAccessible,
  blockdb,
  download,
  finish,
  open,
  serve,
  settled,
  start,
  temporaryFolder,
} from './harness.mjs'
import { ask, button, cells, counts } from './investigate.mjs'

const folder = join(temporaryFolder(), 'demo')
let demo, page, keyFile

before(async () => {
  demo = await start('--db', folder, 'demo', '--ui', '--no-open')
  // All times are in UTC, whatever the reader's zone is.
  page = await open(demo.url, { timezoneId: 'Asia/Kathmandu' })
  keyFile = join(temporaryFolder(), 'auditor.key')
  writeFileSync(keyFile, blockdb('--db', folder, 'verifier-key'))
})
after(finish)

/** Narrows the month to the five successful actions of the intruder, and saves their evidence. */
async function findIncident(page) {
  await page.getByRole('slider').press('Enter')
  await counts(page, '245 records')
  await button(page, '203.0.113.66').first().click()
  await page
    .getByRole('region', { name: 'Fields' })
    .getByRole('button', { name: 'outcome', exact: true })
    .click()
  await button(page, 'Leave out "denied"').click()
  await counts(page, '5 records')
  const actions = ['logout', 'supplier.update', 'payment.send', 'supplier.update', 'login']
  assert.deepEqual(await cells(page, 'action'), actions)
  return download(page, button(page, 'Save evidence'))
}

test('the histogram marks the incident as unusual', async () => {
  await page.getByText(/^\d+ unusual periods?$/).waitFor()
  const tallest = await page.getByRole('slider').getAttribute('aria-valuetext')
  assert.match(tallest, /unusual: 245 in 1 hour, usually 0$/i)
})

test('the first screen saves evidence, which the printed key proves', async () => {
  const file = await download(page, button(page, 'Save evidence'))
  await page.getByText(/^It has only the first 5,000 of/).waitFor()
  const key = /verifier key: (\S+)/.exec(demo.output)[1]
  assert.match(blockdb('check', file, '--verifier-key', key), /^verdict\tproven/m)
})

test('a period that does not fit into a page is saved as a period file', async () => {
  const data = join(temporaryFolder(), 'data')
  const lines = join(temporaryFolder(), 'events.jsonl')
  writeFileSync(lines, '{"n":1}\n'.repeat(5001))
  blockdb('--db', data, 'import', 'events', lines)
  const key = blockdb('--db', data, 'verifier-key').split('\n')[0]
  const { url } = await serve(data)
  const own = await open(`${url}/console#investigate?collection=events&from=2020-01-01`)
  await counts(own, '5,001 records')
  const file = await download(own, button(own, 'Save evidence'))
  await own.getByText('blockdb check events.period').waitFor()
  const verdict = blockdb('check', file, '--since', '2020-01-01', '--verifier-key', key)
  assert.match(verdict, /all 5001 records are genuine/)
})

test('a record is saved again for a reader whose file has an earlier checkpoint', async () => {
  const data = join(temporaryFolder(), 'data')
  const auditorsFile = join(temporaryFolder(), 'auditor.key')
  blockdb('--db', data, 'create', 'events')
  blockdb('--db', data, 'insert', 'events', '{"n":1}')
  writeFileSync(auditorsFile, blockdb('--db', data, 'verifier-key', '--checkpoints'))
  blockdb('--db', data, 'insert', 'events', '--key', 'later', '{"n":2}')
  const { url } = await serve(data)
  const own = await open(`${url}/console#investigate?collection=events`)
  await counts(own, '2 records')
  await own.locator('.opener').first().click()
  await button(own, 'Proof').click()
  await download(own, button(own, 'Save receipt'))
  const chooser = own.locator('input[type=file]')
  const file = await download(own, { click: () => chooser.setInputFiles(auditorsFile) })
  const verdict = blockdb('check', file, '--verifier-key', auditorsFile)
  assert.match(verdict, /^verdict\tproven$/m)
  assert.match(verdict, /later/)
})

test('the incident is found by clicking, and its evidence checks itself offline', async () => {
  const file = await findIncident(page)
  assert.ok(!page.url().includes('ticket'))

  const reader = await open(pathToFileURL(file).href, { offline: true })
  const giveKey = path => reader.locator('input[type=file]').setInputFiles(path)
  await reader.getByText('Not proven yet: your key is needed').waitFor()
  await giveKey(keyFile)
  await reader.getByText('Proven with your key').waitFor()
  const shown = await reader.locator('body').innerText()
  assert.match(shown, /4870000/)
  assert.doesNotMatch(shown, /login_failed/)

  const other = temporaryFolder()
  blockdb('--db', join(other, 'db'), 'create', 'events')
  writeFileSync(join(other, 'other.key'), blockdb('--db', join(other, 'db'), 'verifier-key'))
  await giveKey(join(other, 'other.key'))
  await reader.getByText('Not proven: the file does not match your key').waitFor()

  // The receipts are in base64. Change one letter of the payment in them.
  const text = readFileSync(file, 'utf8')
  const changed = text.replace(/[A-Za-z0-9+/]{200,}=*/g, encoded => {
    const bytes = Buffer.from(encoded, 'base64')
    const at = bytes.indexOf('payment.send')
    if (at < 0) return encoded
    bytes[at] ^= 1
    return bytes.toString('base64')
  })
  assert.notEqual(changed, text)
  writeFileSync(file, changed)
  await reader.reload()
  await reader.getByText('Not proven: the check has failed').waitFor()
  assert.deepEqual(reader.faults, [])
  await reader.close()
})

test('the address holds the question, and Back undoes each step', async () => {
  await page.reload()
  await counts(page, '5 records')
  await page.goBack()
  await counts(page, '245 records')
  const clicked = await page.locator('.chip', { hasText: ' is ' }).allTextContents()
  assert.deepEqual(clicked, ['client.ip is 203.0.113.66'])
})

test('dragging narrows the range to the marked bars', async () => {
  await ask(page, { collection: 'events' })
  const chart = page.getByRole('slider')
  const { x, y, width } = await chart.boundingBox()
  await page.mouse.move(x + width * 0.6, y + 50)
  await page.mouse.down()
  await page.mouse.move(x + width * 0.3, y + 50)
  const [, from, to, count] = /(.*) to (.*): (.*)/.exec(await chart.getAttribute('aria-valuetext'))
  await page.mouse.up()
  await counts(page, count)
  await page.getByText(`Stored from ${from} before ${to}`).waitFor()
  assert.ok(Date.parse(to) - Date.parse(from) > 7 * 86_400_000)
})

test('the history shows the changed account, and leads to that moment', async () => {
  await ask(page, { collection: 'suppliers', filter: '{"$key":"S-107"}' })
  const [today] = await cells(page, 'iban')
  await page.locator('.opener').press('Enter')
  await button(page, 'History').click()
  const second = page.getByRole('listitem').filter({ hasText: 'Revision 2' })
  assert.equal(await second.locator('del').first().innerText(), `"${today}"`)
  const forged = JSON.parse(await second.locator('ins').first().innerText())
  await assertAccessible(page)
  await second.getByRole('link', { name: 'at this point in time' }).click()
  await counts(page, '24 records')
  assert.equal((await cells(page, 'iban'))[0], forged)
})

test('a proof is drawn with the signed root, and its receipt passes the check', async () => {
  await page.locator('.opener').first().click()
  await button(page, 'Proof').click()
  const drawing = await page.getByRole('img', { name: 'The path from the root' }).textContent()
  const file = await download(page, button(page, 'Save receipt'))
  const root = /^[A-Za-z0-9+/]{43}=$/m.exec(blockdb('--db', folder, 'checkpoint', 'suppliers'))[0]
  assert.ok(drawing.includes(`Signed root ${Buffer.from(root, 'base64').toString('hex', 0, 4)}`))
  assert.match(blockdb('check', file, '--verifier-key', keyFile), /S-107/)
})

test('the view has no findings at 360 pixels in the dark theme, and Escape closes a record', async () => {
  await page.setViewportSize({ width: 360, height: 740 })
  await button(page, 'Switch between light and dark').click()
  await assertAccessible(page)
  await button(page, 'Document').press('Escape')
  await page.locator('.opener:focus').waitFor()
  await settled(page)
  await assertAccessible(page)
  assert.deepEqual(page.faults, [])
})

test('the console loads at most 300 KB compressed, all from its server', async () => {
  const loaded = await page.evaluate(() =>
    performance.getEntriesByType('resource').map(it => [it.name, it.initiatorType]),
  )
  const origin = new URL(demo.url).origin
  assert.deepEqual(
    loaded.filter(([name]) => !name.startsWith(origin)),
    [],
  )
  const files = loaded.filter(([, type]) => type !== 'fetch').map(([name]) => name)
  let bytes = 0
  for (const file of [`${origin}/console`, ...files]) {
    bytes += gzipSync(await (await fetch(file)).arrayBuffer()).length
  }
  assert.ok(files.length >= 2 && bytes <= 300_000, `${bytes} bytes in ${files}`)
})

test('a used address of the command explains how to get a new one', async () => {
  const second = await open(demo.url)
  await second.getByText(/open the newest address/i).waitFor()
  await second.close()
})

test('a reader with a token finds the incident too', async () => {
  await page.close()
  await demo.stop()
  const token = blockdb('--db', folder, 'token', 'create', 'ada', '--role', 'reader')
  const server = await serve(folder, '--auth')
  const reader = await open(`${server.url}/console`, { token })
  const checked = blockdb('check', await findIncident(reader), '--verifier-key', keyFile)
  assert.equal(checked.match(/203\.0\.113\.66"[,}]/g).length >= 5, true, checked)
  assert.doesNotMatch(checked, /login_failed/)
  assert.deepEqual(reader.faults, [])
})
