// Measures the console on a collection of N records: node add-ons/console/web/measure.mjs 10000000
// BLOCKDB_COMMAND names the program, which should be a release build. TMPDIR needs room for the data.

import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { finish, open, serve, settled, temporaryFolder } from './test/harness.mjs'
import { button } from './test/investigate.mjs'

const BATCH = 50_000
const ROUNDS = 5
const ACTIONS = ['login', 'logout', 'invoice.view', 'invoice.create', 'payment.send']

const records = Number(process.argv[2])
if (!Number.isSafeInteger(records) || records < 1) {
  console.error(
    `invalid number of records: ${process.argv[2]}; run: node add-ons/console/web/measure.mjs 100000`,
  )
  process.exit(2)
}

async function fill(server) {
  await server.call('POST', '/v1/collections', { name: 'events' })
  for (let first = 0; first < records; first += BATCH) {
    const lines = Array.from({ length: Math.min(BATCH, records - first) }, (_, index) => {
      const n = first + index
      const document = {
        user: `user-${n % 997}`,
        action: ACTIONS[n % 5],
        cents: n,
        client: { ip: `192.0.2.${n % 251}` },
      }
      return `${JSON.stringify({ document })}\n`
    })
    await server.call('POST', '/v1/collections/events/import', lines.join(''), {
      type: 'application/x-ndjson',
    })
  }
}

/** Waits for an element, and returns the milliseconds since the page began to load. */
async function appearance(page, selector) {
  return (
    await page.waitForFunction(it => document.querySelector(it) && performance.now(), selector)
  ).jsonValue()
}

const row = (name, value) => console.log(`| ${name} | ${value} |`)
const ms = value => `${Math.round(value)} ms`
const median = values => values.toSorted((a, b) => a - b)[values.length >> 1]

try {
  const server = await serve(join(temporaryFolder(), 'db'))
  await fill(server)
  row(`console with ${records.toLocaleString('en-US')} records`, 'result')
  row('---', '---')

  // Each round has a new profile, so its time includes the download of the console.
  const [rows, histogram] = [[], []]
  let page
  for (let round = 0; round < ROUNDS; round++) {
    await page?.close()
    page = await open(`${server.url}/console`)
    page.setDefaultTimeout(600_000)
    rows.push(await appearance(page, '.results tbody tr'))
    histogram.push(await appearance(page, '.chart'))
    await settled(page)
  }
  row('first rows, median', ms(median(rows)))
  row('first rows, slowest', ms(Math.max(...rows)))
  row('histogram, median', ms(median(histogram)))

  // This filter matches nothing and has no index, so the server reads every record.
  await page.getByLabel('Filter').fill('{"user": {"$icontains": "missing"}}')
  await page.keyboard.press('Enter')
  const [empty, cancelled] = ['No records match', 'The search was cancelled'].map(it =>
    page.getByText(it),
  )
  await button(page, 'Cancel').or(empty).first().waitFor()
  const clicked = await page.evaluate(() => {
    const buttons = [...document.querySelectorAll('.results button')]
    buttons.find(it => it.textContent === 'Cancel')?.click()
    return performance.now()
  })
  await cancelled.or(empty).waitFor()
  const now = () => page.evaluate(() => performance.now())
  if (await cancelled.isVisible()) {
    const ended = await now()
    row('cancelling a slow query', ms(ended - clicked))
    await page.goBack()
    row('first rows of the next query', ms((await appearance(page, '.results tbody tr')) - ended))
  } else {
    row('cancelling a slow question', 'not measured: the question ended first')
  }

  let bytes = 0
  for (const file of ['', '/console.js', '/console.css']) {
    bytes += gzipSync(await (await fetch(`${server.url}/console${file}`)).arrayBuffer()).length
  }
  row('size with gzip', `${Math.round(bytes / 1000)} KB`)
} finally {
  await finish()
}
