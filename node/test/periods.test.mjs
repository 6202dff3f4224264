// Period files are made and checked with the same options.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { folder } from './support/after.mjs'

test('a period has each revision, and must be the required one', async t => {
  const path = await folder(t)
  const file = join(path, 'all.period')
  const table = join(path, 'all.csv')
  const db = await blockdb.open(join(path, 'data'))
  const payments = await db.createCollection('payments', { revisions: true })
  await payments.put('p-1', { amount: 999 })
  const { timestamp: until } = await payments.put('p-1', { amount: 20 })
  const period = { since: '2020-01-01', until, verifierKey: await db.verifierKey() }
  assert.equal((await payments.provePeriod(file, period)).records, 2)
  await db.close()

  const checked = await blockdb.checkPeriod(file, { ...period, export: table })
  assert.equal(checked.assessment.standing, 'proven')
  assert.equal(checked.time.micros, until.micros)
  assert.match(readFileSync(table, 'utf8'), /,999/)
  assert.deepEqual(sync.checkPeriod(file, period), checked)
  for (const other of [{ since: '2019-01-01' }, { collection: 'orders' }]) {
    await assert.rejects(blockdb.checkPeriod(file, { ...period, ...other }), { code: 'unverified' })
  }
})
