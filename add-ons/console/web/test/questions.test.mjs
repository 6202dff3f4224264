// Awkward documents and questions, on a server without tokens.

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import {
  assertAccessible,
  blockdb,
  download,
  finish,
  open,
  serve,
  settled,
  temporaryFolder,
} from './harness.mjs'
import { ask, button, cells, counts, search } from './investigate.mjs'

const MARKUP = '"><img src=x onerror=alert(1)><script>alert(2)</script>'
let server, page

/** Stores documents, which are JSON texts or objects, under their keys. */
async function store(collection, documents) {
  const operations = documents.map(([key, document]) => {
    const text = typeof document === 'string' ? document : JSON.stringify(document)
    return `{"op":"put","collection":"${collection}","key":${JSON.stringify(key)},"document":${text}}`
  })
  await server.call('POST', '/v1/transactions', `[${operations}]`)
}

async function create(name, documents) {
  await server.call('POST', '/v1/collections', { name, revisions: true })
  if (documents.length > 0) await store(name, documents)
  await ask(page, { collection: name })
  await page.getByLabel('Filter').waitFor()
  await settled(page)
}

const field = name =>
  page.getByRole('region', { name: 'Fields' }).getByRole('button', { name, exact: true })

before(async () => {
  server = await serve(join(temporaryFolder(), 'db'))
  page = await open(`${server.url}/console`)
})
afterEach(() => assert.deepEqual(page.faults.splice(0), []))
after(finish)

test('an empty database and an empty collection say so, and Live shows new records', async () => {
  await page.getByText('There are no collections yet').waitFor()
  await create('live', [])
  await page.getByText('This collection has no records').waitFor()
  await button(page, 'Live').click()
  await store('live', [['a', { n: 1 }]])
  await counts(page, '1 record')
  await store('live', [
    ['a', { n: 2 }],
    ['b', { n: 3 }],
  ])
  await counts(page, '2 records')
  assert.deepEqual(await cells(page, 'n'), ['3', '2'])
})

test('markup in keys, names and values stays text, and hidden characters are marked', async () => {
  const document = {
    [MARKUP]: MARKUP,
    file: 'a\u202efdp.exe\n',
    _change: { lsn: 1, user: MARKUP, op: MARKUP, time: { $timestamp: '2020-02-03T04:05:06Z' } },
  }
  await create('hostile', [[MARKUP, { [MARKUP]: [{ [MARKUP]: MARKUP }] }]])
  await store('hostile', [[MARKUP, document]])
  const assertText = async (part = 'main') => {
    await settled(page)
    assert.ok((await page.locator(part).textContent()).includes(MARKUP))
    assert.equal(await page.locator('body img, body script').count(), 0)
    assert.ok(!(await page.locator('body').textContent()).includes('\u202e'))
  }
  await button(page, 'Search').click()
  await page.locator('td', { hasText: 'aU+202Efdp.exe\\n' }).getByRole('button').click()
  await counts(page, '1 record')
  await page.locator('.chip', { hasText: 'aU+202Efdp.exe\\n' }).waitFor()
  await field(MARKUP).click()
  await assertText('.top-values')
  await button(page, 'Tree').click()
  await assertText('.record-list')
  await page.locator('.opener').click()
  await assertText('.document')
  await button(page, 'History').click()
  await page.getByText(`Changed by "${MARKUP}", according to the source`).waitFor()
  await page.locator('.history').getByText('2020-02-03 04:05:06 UTC').waitFor()
  await assertText('.history')
  await search(page, JSON.stringify({ [`$${MARKUP}`]: 1 }))
  assert.match(await page.getByRole('alert').textContent(), /<img src=x/)
  await ask(page, { collection: MARKUP })
  await assertText()
})

test('numbers keep their digits in the table, the filter, the address and the export', async () => {
  await create('numbers', [
    ['even', '{"id":9007199254740992,"price":"0.10000000000000000001","rate":12.0}'],
    ['odd', '{"id":9007199254740993,"price":"0.1","rate":0.1}'],
  ])
  assert.deepEqual(await cells(page, 'id'), ['9007199254740993', '9007199254740992'])
  assert.deepEqual(await cells(page, 'price'), ['"0.1"', '"0.10000000000000000001"'])
  assert.deepEqual(await cells(page, 'rate'), ['0.1', '12.0'])
  await button(page, '9007199254740993').click()
  await page.reload()
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, 'Key'), ['odd'])

  // The file has the records on the screen, and not one that was stored since.
  await store('numbers', [['later', '{"id":9007199254740993}']])
  await button(page, 'Export').click()
  const file = await download(page, page.getByRole('button', { name: 'JSON Lines' }))
  assert.match(readFileSync(file, 'utf8'), /^[^\n]*"odd"[^\n]*"id":9007199254740993[^\n]*\n$/)
})

test('a click filters by exactly the clicked field, whatever its name', async () => {
  const names = ['a.b', '$key', '', 'back\\', 'No.', '-x', '__proto__', 'x desc']
  const documents = names.map((name, index) => [
    `k${index}`,
    `{${JSON.stringify(name)}:"v${index}"}`,
  ])
  await create('names', [...documents, ['decoy', { a: { b: 'v0' } }]])
  for (const index of names.keys()) {
    await ask(page, { collection: 'names', layout: 'tree' })
    await page
      .locator('.record-list > li', { hasText: `k${index}` })
      .getByRole('button')
      .click()
    await counts(page, '1 record')
    await page.locator('.record-list', { hasText: `k${index}` }).waitFor()
    await page.locator('.field-name').click()
    await page
      .locator('.top-values')
      .getByRole('button', { name: `v${index}`, exact: true })
      .waitFor()
    await page.locator('.field-name').click()
    await button(page, 'Table').click()
    await page.locator('th button').last().click()
    await counts(page, '1 record')
  }
})

test('keys that are special in a path have their history', async () => {
  const keys = ['.', '..', 'a/b', '%2e?#']
  await create(
    'keys',
    keys.map(key => [key, { was: key }]),
  )
  await store(
    'keys',
    keys.map(key => [key, { was: 'new' }]),
  )
  for (const key of keys) {
    await ask(page, { collection: 'keys', filter: JSON.stringify({ $key: key }), tab: 'history' })
    await page.locator('.opener').click()
    assert.equal(await page.locator('del').innerText(), JSON.stringify(key))
  }
})

test('the histogram can use a time of the documents, and pages continue', async () => {
  const day = index => new Date(Date.UTC(2020, 0, 1 + index)).toISOString()
  const days = Array.from({ length: 70 }, (_, index) => [
    `d${index}`,
    { event: { at: day(index) } },
  ])
  await create('days', [...days, ['timeless', {}]])
  await button(page, 'Show more').click()
  await page.getByRole('cell', { name: 'd0', exact: true }).waitFor()
  assert.equal(new Set(await cells(page, 'Key')).size, 71)

  await page.getByLabel('Time of the histogram').selectOption('event.at')
  await page.getByText('1 record without this time').waitFor()
  for (const key of ['Home', 'ArrowRight', 'Shift+ArrowRight', 'Enter']) {
    await page.getByRole('slider').press(key)
  }
  await counts(page, '2 records')
  assert.deepEqual(await cells(page, 'Key'), ['d2', 'd1'])

  await button(page, 'Time range').click()
  await page.getByLabel('Before', { exact: true }).fill('2020-02-30')
  await page.keyboard.press('Enter')
  await page.getByText('"2020-02-30" is not a time').waitFor()
  await assertAccessible(page)
  await page.getByLabel('Before', { exact: true }).fill('2020-01-06 01:00+01:00')
  await page.keyboard.press('Enter')
  await counts(page, '4 records')
})

test('a month is chosen in the calendar or by its name, in any zone', async () => {
  const now = new Date()
  const lastMonth = new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - 1, 15))
  await create('months', [
    ['late', { at: '2020-03-31T20:00:00Z' }],
    ['early', { at: '2020-03-02T12:00:00Z' }],
    ['recent', { at: lastMonth.toISOString() }],
  ])
  await ask(page, { collection: 'months', time: 'at', from: '2020-02-01' })
  await button(page, 'Time range').click()
  await button(page, 'Next month').click()
  await button(page, 'March 2020').click()
  await assertAccessible(page)
  await button(page, 'Apply').click()
  await counts(page, '2 records')

  await button(page, 'Time range').click()
  await page.getByLabel('Time zone').selectOption('Asia/Tokyo')
  await button(page, 'Apply').click()
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, 'at (Asia/Tokyo)'), ['2020-03-02 21:00:00'])

  await button(page, 'Time range').click()
  await button(page, '3 March 2020').click()
  await button(page, 'Next month').click()
  await button(page, '1 April 2020').click()
  await button(page, 'Apply').click()
  await page.getByRole('cell', { name: 'late', exact: true }).waitFor()
  await counts(page, '1 record')

  await button(page, 'Time range').click()
  await button(page, 'Last month').click()
  await page.getByRole('cell', { name: 'recent', exact: true }).waitFor()
  await counts(page, '1 record')
})

test('another zone keeps each moment, and a time that was just typed is read in it', async () => {
  const minutesAgo = count => ({ at: new Date(Date.now() - count * 60_000).toISOString() })
  await create('moments', [
    ['new', minutesAgo(5)],
    ['old', minutesAgo(90)],
  ])
  const chooseZone = async zone => {
    await page.getByLabel('Time zone').selectOption(zone)
    await button(page, 'Apply').click()
    await page.getByRole('columnheader', { name: `at (${zone})` }).waitFor()
    await settled(page)
  }
  const asked = part => new URLSearchParams(page.url().split('?')[1]).get(part)
  await ask(page, { collection: 'moments', time: 'at' })
  await button(page, 'All time').click()
  await button(page, '1 hour').click()
  for (const zone of ['America/New_York', 'Asia/Tokyo']) {
    await button(page, 'Time range').click()
    await chooseZone(zone)
    assert.deepEqual(await cells(page, 'Key'), ['new'])
  }

  // The clocks of Berlin show 02:30 twice on this day.
  const as_of = '2099-10-25T01:30:00.123456Z'
  await ask(page, { collection: 'moments', time: 'at', as_of })
  await button(page, 'Point in time').click()
  await page.getByLabel('From', { exact: true }).fill('2020-01-01 09:30')
  await chooseZone('Europe/Berlin')
  assert.deepEqual([asked('from'), asked('as_of')], ['2020-01-01T09:30:00+01:00', as_of])
  await page.getByText('As it was at 2099-10-25 02:30:00.123456+01:00').waitFor()
})

test('the chosen zone holds for typed days, for dates and for the times in CSV', async () => {
  await create('zoned', [
    ['first', { at: { $timestamp: '2026-11-30T23:30:00Z' }, day: '2026-12-01' }],
    ['next', { at: { $timestamp: '2026-12-01T23:30:00Z' }, day: '2027-01-01' }],
  ])
  await ask(page, { collection: 'zoned', query: 'at=2026-12-01', time_zone: 'Europe/Berlin' })
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, 'Key'), ['first'])
  await button(page, 'Export').click()
  const file = await download(page, page.getByRole('button', { name: 'CSV' }))
  assert.match(readFileSync(file, 'utf8'), /2026-12-01T00:30:00\+01:00/)

  blockdb('--db', server.url, 'configure', 'zoned', 'time_field=day')
  await page.reload()
  const december = { from: '2026-12-01', to: '2027-01-01', time_zone: 'America/New_York' }
  await ask(page, { collection: 'zoned', time: 'day', ...december })
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, 'Key'), ['first'])
})

test('a clicked value and a typed query both hold, in either order', async () => {
  await create('both', [
    ['a', { user: 'ada', n: 1 }],
    ['b', { user: 'ada', n: 2 }],
    ['c', { user: 'bob', n: 2 }],
  ])
  for (const query of ['n > 1', '{"n": 2}']) {
    const click = () => button(page, 'ada').first().click()
    const type = () => search(page, query)
    for (const [first, second] of [
      [click, type],
      [type, click],
    ]) {
      await first()
      await counts(page, '2 records')
      await second()
      await counts(page, '1 record')
      assert.equal(await page.getByLabel('Filter').inputValue(), query)
      await button(page, 'Clear all').click()
      await counts(page, '3 records')
    }
  }
})

test('an export of a period says that the evidence has more revisions, and offers them', async () => {
  await create('revised', [['a', { n: 1 }]])
  await store('revised', [['a', { n: 2 }]])
  await ask(page, { collection: 'revised', from: '2020-01-01' })
  await counts(page, '1 record')
  await button(page, 'Export').click()
  await download(page, page.getByRole('button', { name: 'CSV' }))
  await page.getByText('The evidence has all 2 revisions').waitFor()
  await page.getByRole('link', { name: 'Include old revisions' }).click()
  await counts(page, '2 records')
})

test('typed words are searched in all texts, and stay words in the box', async () => {
  await create('words', [
    ['a', { message: 'Payment failed', user: 'Zoë' }],
    ['b', { message: 'failed payment', user: 'zoe' }],
    ['c', { message: 'payment made', user: 'bob' }],
  ])
  await search(page, 'ZOE pay*')
  await counts(page, '2 records')
  await search(page, '"payment failed"')
  await counts(page, '1 record')
  await page.goBack()
  await counts(page, '2 records')
  assert.equal(await page.getByLabel('Filter').inputValue(), 'ZOE pay*')
  await button(page, 'Remove the search').click()
  await counts(page, '3 records')
})

test('the box reads keys, fields and comparisons, marks hits, and sorts amounts as numbers', async () => {
  await create('typed', [
    ['S-107', { user: 'ada', amount: '9.25', note: 'login failed' }],
    ['b', { user: 'ada', amount: '1200.75', note: 'login' }],
    ['c', { user: 'bob', amount: '32.50', note: 'AccessDenied' }],
  ])
  await page.locator('.results th').getByRole('button', { name: 'amount' }).click()
  await page.locator('th[aria-sort=descending]', { hasText: 'amount' }).waitFor()
  assert.deepEqual(await cells(page, 'Key'), ['b', 'c', 'S-107'])
  for (const [query, heading, keys] of [
    ['S-107', '1 record', ['S-107']],
    ['amount > 10', '2 records', ['b', 'c']],
    ['user:ada -failed', '1 record', ['b']],
    ['failed OR *denied', '2 records', ['c', 'S-107']],
  ]) {
    await search(page, query)
    await counts(page, heading)
    assert.deepEqual(await cells(page, 'Key'), keys)
  }
  assert.deepEqual(await page.locator('.results mark').allTextContents(), ['Denied', 'failed'])
  await assertAccessible(page)
  await button(page, 'bob').click()
  await counts(page, '1 record')
  assert.equal(await page.getByLabel('Filter').inputValue(), 'failed OR *denied')
})

test('an imported log opens on its own days, with when, who and what, and all its fields', async () => {
  const event = index => ({
    id: `e${index}`,
    kind: 'Event',
    v: 1,
    a: index % 2,
    b: index % 3,
    c: index % 4,
    d: index % 5,
    eventTime: new Date(Date.UTC(2023, 6, 10, 23 - (index % 24))).toISOString(),
    eventName: `Action${index % 3}`,
    userIdentity: { userName: `u${index % 4}` },
    rareField: index === 23 ? 1 : undefined,
  })
  await create(
    'trail',
    Array.from({ length: 120 }, (_, index) => [`k${index}`, event(index)]),
  )
  await ask(page, { collection: 'trail', from: '2023-07-10', to: '2023-07-11' })
  await counts(page, '120 records')
  assert.deepEqual((await page.locator('.results th').allTextContents()).slice(0, 7), [
    ...['eventTime (UTC)', 'Key', 'userIdentity.userName', 'eventName'],
    ...['a', 'b', 'c'],
  ])
  assert.equal((await cells(page, 'eventTime (UTC)'))[0], '2023-07-10 23:00:00')
  await page.getByLabel('Find a field').fill('rare')
  await field('rareField').waitFor()
})

test('a statement has its own columns and decimals, and ranges and bars use its zone', async () => {
  const file = join(temporaryFolder(), 'statement.csv')
  const rows = [
    '28.02.2026;a;1,00',
    '01.03.2026;b;-1.400,00',
    '31.03.2026;c;2,50',
    '01.04.2026;d;3,00',
  ]
  writeFileSync(file, ['Tag;Verwendung;Betrag', ...rows].join('\n'))
  blockdb('--db', server.url, 'import', 'bank', file, '--time-zone', 'Europe/Berlin')
  await page.reload()
  await ask(page, { collection: 'bank', from: '2026-03-01', to: '2026-04-01' })
  await counts(page, '2 records')
  const headings = await page.locator('.results th').allTextContents()
  assert.deepEqual(headings, ['Tag (Europe/Berlin)', 'Key', 'Verwendung', 'Betrag'])
  assert.deepEqual(await cells(page, headings[0]), ['2026-03-31', '2026-03-01'])
  assert.deepEqual(await cells(page, 'Betrag'), ['2.50', '-1400.00'])
  await page.getByRole('slider').press('Home')
  await page.getByText(/^2026-03-01 00:00 to .*: 1 record/).waitFor()
  await page.getByRole('slider').press('Enter')
  await counts(page, '1 record')
  assert.deepEqual(await cells(page, 'Verwendung'), ['b'])
})

test('a filter that finds nothing names the cause', async () => {
  await create('causes', [['a', { status: 404, user: 'old' }]])
  await store('causes', [['a', { status: 404, user: 'ada' }]])
  for (const [filter, cause] of [
    ['{"user": "old"}', 'An old revision or a soft-deleted record matches'],
    ['{"usr": "ada"}', 'No record has the field “usr”. Did you mean “user”?'],
    ['{"status": "404"}', 'write the operand as 404'],
    ['{"user": "a", "user": "b"}', 'the same name twice'],
    ['{user: ada}', 'not valid JSON'],
    ['ad', 'For a part of a word, add *'],
    ['usr:ada', 'no record has a field "usr", so'],
    ['ada OR', 'the query is incomplete'],
  ]) {
    await search(page, filter)
    await page.getByText(cause).waitFor()
  }
  await assertAccessible(page)
})

test('a misspelt field in a negation is reported next to the records', async () => {
  await create('misspelt', [['a', { user: 'ada' }]])
  await search(page, '-usr:ada')
  await counts(page, '1 record')
  await page.getByText('no record has a field "usr"').waitFor()
})

test('rows do not wait for counts, and Cancel aborts the requests', async () => {
  await page.route(/\/(count|aggregate)$/, () => {})
  await page.evaluate(() => {
    location.hash = 'investigate?collection=days'
  })
  await page.getByRole('cell', { name: 'd69', exact: true }).waitFor()
  await page.route(/\/find$/, () => {})
  await page.getByLabel('Filter').fill('{"slow": 1}')
  await Promise.all([page.waitForRequest(/\/find$/), page.keyboard.press('Enter')])
  const aborted = page.waitForEvent('requestfailed', request => request.url().endsWith('/find'))
  await button(page, 'Cancel').click()
  await aborted
  await page.unrouteAll()
  await button(page, 'Search again').click()
  await counts(page, '0 records')
})

test('a server that has stopped is reported', async () => {
  await server.stop()
  await search(page, '')
  await page.getByRole('alert').getByText('The server does not respond').waitFor()
})
