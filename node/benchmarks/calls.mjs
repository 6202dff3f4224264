// Measures the duration of calls from JavaScript in microseconds, alone or compared with another version of the package:
//
//   node node/benchmarks/calls.mjs
//   node node/benchmarks/calls.mjs OTHER/node
//
// The argument is the folder `node` of another source tree. Both need the native code built by `cargo xtask package
// node`. The versions are measured in turns. The table shows the fastest round of each call, because other programs on
// the machine can only make a round slower. `cargo bench -p blockdb-node` makes the same calls without JavaScript, so the
// difference is the cost of the binding.

import { execFileSync } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

// Fewer records allow more rounds, which helps on a shared machine.
const RECORDS = Number(process.env.RECORDS ?? 200_000)
const SCANS = 5
const ROUNDS = Math.max(3, Math.round(300_000 / RECORDS))

const user = n => `u${(n * 7919) % (RECORDS / 2)}`

/** A typical document of about 256 bytes of JSON. */
const document = n => ({
  user: user(n),
  action: 'document.updated',
  path: `/v1/projects/${n}/documents/${n * 31}`,
  status: 200,
  bytes: 1234 + n,
  durationMs: 12.5 + n / 7,
  tags: ['web', 'beta'],
  client: { ip: `192.168.7.${n % 255}`, agent: 'Mozilla/5.0 (X11; Linux x86_64)' },
  ok: true,
  note: null,
})
const key = n => `k${String((n * 7919) % RECORDS).padStart(7, '0')}`

function* pairs() {
  for (let n = 0; n < RECORDS; n++) yield [key(n), document(n)]
}

/** Makes all calls with the package in `folder`. Returns the microseconds of each call. */
async function measured(folder) {
  const load = createRequire(join(folder, 'package.json'))
  const took = {}

  /** The first runs are slower, because of pending work from earlier writes and code that is not compiled yet. */
  async function measure(name, count, act, turns = 1) {
    const taken = []
    for (let turn = 0; turn < turns; turn++) {
      const begun = performance.now()
      await act()
      taken.push(((performance.now() - begun) * 1000) / count)
    }
    took[name] = Math.min(...taken)
  }

  async function within({ open }, act) {
    const path = await mkdtemp(join(tmpdir(), 'blockdb-calls-'))
    const db = await open(path, { durability: 'none' })
    await act(await db.createCollection('one'), await db.createCollection('many'))
    await db.close()
    await rm(path, { recursive: true })
  }

  await measure('keys and documents', RECORDS, () => {
    for (const pair of pairs()) if (pair.length !== 2) throw new Error('never')
  })

  await within(load('blockdb/sync'), async (one, many) => {
    await measure('sync insert', RECORDS, () => {
      for (const [key, document] of pairs()) one.insert(document, { key })
    })
    await measure('sync get', RECORDS, () => {
      for (let n = 0; n < RECORDS; n++) one.get(key(n))
    })
    await measure('sync get, 1,000 records', RECORDS, () => {
      for (let n = 0; n < RECORDS; n++) one.get(key(n % 1000))
    })
    one.insert({ n: 1 }, { key: 'small' })
    await measure('sync get, one field', RECORDS, () => {
      for (let n = 0; n < RECORDS; n++) one.get('small')
    })
    one.createIndex('by_user', 'user')
    await measure('sync find, first', RECORDS / 10, () => {
      for (let n = 0; n < RECORDS / 10; n++) one.find({ user: user(n) }).first()
    })
    await measure('sync insertMany', RECORDS, () => many.insertMany(pairs()))
    const scan = () => {
      for (const record of many.scan()) if (record === null) throw new Error('never')
    }
    await measure('sync scan', RECORDS, scan, SCANS)
    const pages = () => {
      for (const page of many.scan().pages()) if (page.length === 0) throw new Error('never')
    }
    await measure('sync scan, pages', RECORDS, pages, SCANS)
  })

  await within(load('blockdb'), async (one, many) => {
    await measure('insert', RECORDS / 10, async () => {
      for (let n = 0; n < RECORDS / 10; n++) await one.insert(document(n), { key: key(n) })
    })
    await measure('get', RECORDS / 10, async () => {
      for (let n = 0; n < RECORDS / 10; n++) await one.get(key(n))
    })
    await measure('get, 1,000 at once', RECORDS / 10, async () => {
      for (let n = 0; n < RECORDS / 10; n += 1000) {
        await Promise.all(Array.from({ length: 1000 }, (_, index) => one.get(key(n + index))))
      }
    })
    await one.createIndex('by_user', 'user')
    await measure('find, first', RECORDS / 10, async () => {
      for (let n = 0; n < RECORDS / 10; n++) await one.find({ user: user(n) }).first()
    })
    await measure('insertMany', RECORDS, () => many.insertMany(pairs()))
    const scan = async () => {
      for await (const record of many.scan()) if (record === null) throw new Error('never')
    }
    await measure('scan, for await', RECORDS, scan, SCANS)
    const pages = async () => {
      for await (const page of many.scan().pages()) if (page.length === 0) throw new Error('never')
    }
    await measure('scan, pages', RECORDS, pages, SCANS)
  })
  return took
}

const program = import.meta.filename
const [first, second] = process.argv.slice(2)
if (first === '--measure') {
  console.log(JSON.stringify(await measured(second)))
} else {
  const folders = [resolve(program, '../..'), ...(first ? [resolve(first)] : [])]
  const rounds = folders.map(() => [])
  for (let round = 0; round < ROUNDS; round++) {
    for (const [index, folder] of folders.entries()) {
      // Each version has a process of its own, so that neither profits from code that the other one has compiled.
      const args = [program, '--measure', folder]
      rounds[index].push(JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' })))
    }
  }
  console.log(
    ['microseconds'.padEnd(24), 'this package', ...(first ? ['other one'] : [])].join('  '),
  )
  for (const name of Object.keys(rounds[0][0])) {
    const times = rounds.map(runs =>
      Math.min(...runs.map(run => run[name]))
        .toFixed(2)
        .padStart(12),
    )
    console.log([name.padEnd(24), ...times].join('  '))
  }
}
