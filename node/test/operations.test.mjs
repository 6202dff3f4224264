// The arguments of the operation `update` of a list. The scenarios of all languages test its results.

import assert from 'node:assert/strict'
import test from 'node:test'
import { open } from 'blockdb/sync'

test('an amount can be a bigint, and a mistake in an update stores nothing', () => {
  using db = open(':memory:')
  const accounts = db.createCollection('accounts', { revisions: true })
  accounts.put('ada', { cents: 1 })
  const update = fields => db.run([{ op: 'update', collection: 'accounts', key: 'ada', ...fields }])
  update({ add: { cents: 2n ** 60n } })
  for (const [fields, message] of [
    [{ add: { cents: undefined }, set: { n: 1 } }, /the amount to add to "cents" is undefined/],
    [{ add: { cents: NaN } }, /operation 0: field cents/],
    [{ add: 5 }, /must be an object/],
    [{ document: {} }, /update has no field "document"/],
    [{}, /needs a field/],
  ]) {
    assert.throws(() => update(fields), { code: 'invalid_argument', message })
  }
  assert.deepEqual(accounts.get('ada').document, { cents: 2n ** 60n + 1n })
})
