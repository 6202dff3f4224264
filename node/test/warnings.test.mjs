// Queries warn of the values that they cannot compare, sort or add.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { open } from 'blockdb'

test('each kind of query warns with the number of records, and returns its result', async () => {
  const db = await open(':memory:')
  const paid = await db.createCollection('paid', { timeField: 'at' })
  for (const amount of ['9.50', '1,200.00', '25.00']) await paid.insert({ amount })
  const large = { amount: { $gt: 20 } }
  for (const query of [
    () => paid.count(large),
    async () => (await paid.find(large).all()).length,
    async () => (await paid.page(large, { limit: 5 })).records.length,
    async () => (await paid.aggregate({ filter: large }))[0].count,
  ]) {
    const warned = once(process, 'warning')
    assert.equal(await query(), 1)
    const [{ name, message }] = await warned
    assert.equal(name, 'QueryWarning')
    assert.match(message, /cannot compare 1 record, with values such as "1,200.00"/)
  }
  assert.equal((await paid.describe()).settings.timeField, 'at')
  await db.close()
})

test('each read of a time before the history of a followed table warns', async () => {
  const db = await open(':memory:')
  const options = { revisions: true, endedField: '_change.ended' }
  const orders = await db.createCollection('orders', options)
  await orders.put('1', { n: 1 })
  const asOf = new Date('2020-01-01T00:00:00Z')
  for (const read of [
    () => orders.get('1', { asOf }),
    () => orders.find({}, { asOf }).all(),
    () => orders.count({ '_change.time': { $lte: asOf } }),
  ]) {
    const warned = once(process, 'warning')
    await read()
    const [{ code, message }] = await warned
    assert.equal(code, 'before_history')
    assert.match(message, /only begins at/)
  }
  await db.close()
})
