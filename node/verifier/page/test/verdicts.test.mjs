// Opens files with the whole file of an auditor in Chromium: its witnesses, its checkpoints, and other forms of its key.

import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { after, test } from 'node:test'
import {
  assertAccessible,
  attempt,
  blockdb,
  choose,
  close,
  path,
  read,
  state,
  withPage,
  write,
} from './browser.mjs'

after(close)

const insert = (db, key, amount) =>
  blockdb('--db', db, 'insert', 'pay', '--key', key, JSON.stringify({ amount }))
const evidence = (db, name, ...args) => blockdb('--db', db, 'evidence', 'pay', '-o', name, ...args)
const keys = (...args) => blockdb('--db', 'true', 'verifier-key', ...args)

blockdb('--db', 'true', 'create', 'pay')
blockdb('--db', 'true', 'configure', 'pay', 'provable=true')
cpSync(path('true'), path('second'), { recursive: true })
insert('true', 'p-1', 1000)
insert('second', 'p-1', 10)
const made = evidence('true', 'early.html')
evidence('second', 'fork.html')
write('log.key', keys())
write('auditor.key', keys('--checkpoints'))
write('witness.keys', blockdb('witness', 'serve', 'w', '--name', 'w1.example', '--print-key'))
write('named.key', read('log.key') + read('witness.keys'))
write('required.key', keys('--witness-keys', 'witness.keys'))
insert('true', 'p-2', 5)
evidence('true', 'plain.html')
evidence('true', 'connected.html', '--verifier-key', 'auditor.key')
evidence('true', 'period.html', '--since', '1h', '--verifier-key', 'auditor.key')

const CASES = [
  ['period.html', 'auditor.key', 'proven', 0, /The file has every record and revision stored/],
  ['connected.html', 'auditor.key', 'proven', 0, /The log only grew since your checkpoint/],
  ['plain.html', 'auditor.key', 'open', 1, /It is not compared with your checkpoint/],
  ['fork.html', 'auditor.key', 'other-history', 3, /contradicts your checkpoint/],
  [
    'fork.html',
    'named.key',
    'warned',
    0,
    /warning below\s+Warning The witness w1\.example has not signed/,
  ],
  ['fork.html', 'required.key', 'open', 1, /proof is missing[^]*but 1 is required/],
]

for (const [file, key, expected, status, words] of CASES) {
  test(`${file} with ${key} is ${expected} on one screen of both pages`, async () => {
    assert.equal(attempt('check', file, '--verifier-key', key).status, status)
    for (const name of [file, 'checker.html']) {
      await withPage(name, async page => {
        await page.setViewportSize({ width: 1280, height: 800 })
        if (name !== file) await choose(page, 'file', file)
        assert.equal(await choose(page, 'key', key), expected)
        const verdict = page.locator('#verdict')
        assert.match(await verdict.innerText(), words)
        assert.equal((await page.locator('.good').count()) > 0, expected === 'proven')
        const { y, height } = await verdict.boundingBox()
        assert.ok(y + height + (await page.evaluate(() => scrollY)) <= 800, `${y} + ${height}`)
        if (name === file) await assertAccessible(page)
      })
    }
  })
}

test('a wrapped key and a fingerprint serve as the key, and its second line alone is explained', () =>
  withPage('early.html', async page => {
    const give = text => choose(page, 'key', write('given.key', text))
    const fingerprint = /^key fingerprint\t(.*)$/m.exec(made)[1]
    assert.equal(await give(read('log.key').replace(/.{72}/g, '$&\r\n')), 'proven')
    assert.equal(await give(fingerprint.toUpperCase()), 'proven')
    assert.equal(await give('0'.repeat(64)), 'other-key')
    assert.equal(await give(read('log.key').split('\n')[1]), 'needs-key')
    assert.match(await page.locator('#key-error').innerText(), /give all lines/)
  }))

test('a file that is complete up to a time in the future is not proven', () =>
  withPage('early.html', async page => {
    await page.evaluate(now => void (Date.now = () => now), Date.now() - 20 * 86_400_000)
    assert.equal(await choose(page, 'key', 'log.key'), 'open')
    assert.match(await page.locator('#verdict').innerText(), /in the future/)
    assert.doesNotMatch(await page.locator('main').innerText(), /^Complete up to/m)
  }))

test('a page requires the collection, the period and the filter that its reader has asked for', async () => {
  evidence('true', 'march.html', '--since', '2001-03-01', '--until', '2001-03-31')
  evidence('true', 'unfinished.html', '--since', '2001-03-01', '--until', '2999-03-31')
  const march = { since: '2001-03-01', until: '2001-03-31' }
  for (const [file, asked, expected] of [
    ['march.html', { ...march, collection: 'pay' }, 'proven'],
    ['march.html', { ...march, collection: 'orders' }, 'other-query'],
    ['march.html', { ...march, until: '2001-03-31+01:00' }, 'other-query'],
    ['march.html', { since: 'March' }, 'unclear'],
    ['march.html', { ...march, time: 'at' }, 'other-query'],
    ['unfinished.html', { ...march, until: '2999-03-31' }, 'open'],
    ['plain.html', { filter: '{}' }, 'proven'],
    ['plain.html', { filter: '{"$key": "p-1"}' }, 'other-query'],
  ]) {
    await withPage(file, async page => {
      await choose(page, 'key', 'log.key')
      for (const [name, text] of Object.entries(asked)) await page.fill(`[name=${name}]`, text)
      assert.equal(await state(page), expected, `${file} ${JSON.stringify(asked)}`)
    })
  }
})

test('a note does not look like a warning, and gives advice that needs no command', () =>
  withPage('plain.html', async page => {
    assert.equal(await choose(page, 'key', 'log.key'), 'proven')
    const text = await page.locator('.claims').innerText()
    assert.match(text, /Nothing is remembered .* ask an auditor for a key file/)
    assert.doesNotMatch(text, /auditor init/)
    assert.equal(await page.locator('.claims .strong, .claims .open').count(), 0)
  }))

test('a period is shown in dates, and its result has the reservation of a warning', () => {
  evidence('true', 'running.html', '--since', '2001-03-01', '--until', '2999-03-31')
  return withPage('running.html', async page => {
    assert.equal(await choose(page, 'key', 'log.key'), 'warned')
    const text = await page.locator('section.answer').innerText()
    assert.match(text, /Stored .*at or after 2001-03-01 00:00:00 UTC/)
    assert.doesNotMatch(text, /\$timestamp/)
    assert.match(text, /No other record matches the query, apart from any that can be missing/)
  })
})
