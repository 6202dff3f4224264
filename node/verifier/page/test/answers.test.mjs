// Opens evidence files with answers, and plain answers, in Chromium.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import {
  assertAccessible,
  attempt,
  blockdb,
  choose,
  close,
  forged,
  path,
  read,
  state,
  withPage,
  write,
} from './browser.mjs'

after(close)

const MARKUP = '</script><img src=x onerror=alert(1)>\u202e'
const SHOWN = '</script><img src=x onerror=alert(1)>'
const FILTER = JSON.stringify({ customer: MARKUP })
const TIME = /\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)? UTC/

blockdb('create', 'payments')
blockdb('index', 'create', 'payments', 'by_customer', 'customer', '--provable', '--sum', 'amount')
for (const [key, customer, amount] of [
  ['p-1', MARKUP, '12.50'],
  ['p-2', 'c-5', 7],
  ['p-3', MARKUP, 0.1],
  [MARKUP, 'c-5', 1],
]) {
  blockdb('insert', 'payments', '--key', key, JSON.stringify({ customer, amount }))
}
blockdb('erase', 'payments', MARKUP, '--reason', SHOWN, '--yes')
write('auditor.key', blockdb('verifier-key'))
blockdb('--db', 'other', 'create', 'payments')
write('other.key', blockdb('--db', 'other', 'verifier-key'))
const evidence = (name, ...args) => attempt('evidence', 'payments', '-o', name, ...args)
const made = evidence('case.html', '--filter', FILTER)
const check = (file, ...args) => attempt('check', file, '--verifier-key', 'auditor.key', ...args)
const textOf = (page, selector) => page.locator(selector).innerText()

test('the page and the command say up to when a file is complete, and on what this rests', () =>
  withPage('case.html', async page => {
    assert.match(made.stdout, /^complete\t/m, made.stderr)
    assert.equal(await state(page), 'needs-key')
    assert.doesNotMatch(await textOf(page, '#verdict'), /complete/i)
    assert.match(await textOf(page, '.answer h2'), /Not proven/)
    assert.equal(await choose(page, 'key', 'auditor.key'), 'warned')
    assert.match(
      await textOf(page, '#verdict'),
      RegExp(`complete up to ${TIME.source}[^]*signed word`),
    )
    assert.ok((await textOf(page, '.answer')).includes(`{"customer":"${SHOWN}\\u202e"}`))
    const claims = await textOf(page, '.claims')
    assert.match(await textOf(page, '#verdict'), /As always: .*monitor --copy” audits it/)
    assert.match(claims, /^Warning An erased record can have matched.* has 1 erased/)
    assert.equal(await page.locator('article').count(), 2)
    assert.equal(await page.locator('img').count(), 0)
    await assertAccessible(page)

    const { status, stdout } = check('case.html')
    assert.equal(status, 0)
    assert.match(stdout, /^question\tthe newest revisions for \{"customer":/m)
    assert.match(stdout, /^completeness\tproven: .* up to 2/m)
    assert.match(stdout, /^as always\t.*signed word/m)
    const [line] = check('case.html', '--output', 'json').stdout.split('\n')
    const { filter, count, erased } = JSON.parse(line).complete
    assert.deepEqual([filter, count, erased], [{ customer: MARKUP }, 2, 1])
  }))

test('a file without an answer does not claim completeness, and the command says why', () => {
  const { stderr, status } = evidence('plain.html', '--filter', '{"amount": 7}')
  assert.equal(status, 0)
  assert.match(stderr, /does not prove that no other record matches: .* no provable index/)
  const remove = lines => lines.filter(line => !line.startsWith('answer '))
  const files = ['plain.html', write('removed.html', forged(read('case.html'), remove))]
  return withPage('checker.html', async page => {
    await choose(page, 'key', 'auditor.key')
    for (const file of files) {
      assert.match(check(file).stdout, /^coverage\tnote/m)
      assert.equal(await choose(page, 'file', file), 'proven')
      assert.doesNotMatch(await textOf(page, 'main'), /complete up to/i)
      assert.match(await textOf(page, '.claims'), /others may match/)
    }
    write(
      'fewer.html',
      forged(read('case.html'), lines => lines.slice(0, -1)),
    )
    assert.equal(await choose(page, 'file', 'fewer.html'), 'invalid')
    assert.equal(check('fewer.html').status, 3)
  })
})

test('the checker shows plain answers, and evidence that no record matches', () =>
  withPage('checker.html', async page => {
    const prove = (name, ...args) => (blockdb('prove', 'payments', '-o', name, ...args), name)
    assert.equal(await choose(page, 'file', prove('all.answer', '--filter', '{}')), 'needs-key')
    assert.equal(await choose(page, 'key', 'other.key'), 'invalid')
    assert.equal(await choose(page, 'key', 'auditor.key'), 'warned')
    assert.equal(await page.locator('article').count(), 3)
    assert.ok((await textOf(page, '.answer')).includes(`revision 1. Reason: ${SHOWN}`))
    assert.equal(await page.locator('img').count(), 0)

    assert.equal(evidence('none.html', '--filter', '{"$key": "p-9"}').status, 0)
    assert.equal(JSON.parse(check('none.html', '--output', 'json').stdout).complete.count, 0)
    for (const [file, expected] of [
      ['none.html', /No record matches/],
      [prove('none.answer', 'p-9', '--newest'), /"\$key":"p-9"[^]*No record matches/],
      [prove('early.answer', 'p-3', '--newest', '--as-of-seq', '1'), /position 1 of the log/],
      [
        prove('sum.answer', '--filter', FILTER, '--sum', 'amount'),
        /2 matching records[^]*12\.6 in/,
      ],
    ]) {
      assert.equal(await choose(page, 'file', file), 'warned', file)
      assert.match(await textOf(page, '.answer'), expected)
      assert.equal(await page.locator('article').count(), 0)
    }
    await assertAccessible(page)

    const bytes = readFileSync(path('all.answer'))
    bytes[bytes.length - 1] ^= 1
    assert.equal(await choose(page, 'file', write('changed.answer', bytes)), 'invalid')
    // The first page begins with the bound of an empty filter.
    const head = bytes.subarray(0, bytes.indexOf(Buffer.from('8582410100', 'hex')))
    assert.equal(await choose(page, 'file', write('cut.answer', head)), 'open')
  }))
