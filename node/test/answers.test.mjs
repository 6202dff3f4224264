// The types and arguments of answers. `tests/conformance/answers.scenario` has their behaviour.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { check, checkAnswer, open, Timestamp } from 'blockdb'
import { after } from './support/after.mjs'

/** It has more digits than a `number`. */
const LARGE = '12345678901234567890.123456789012'
/** Long texts of records are sent separately, and must not be confused with those of the filter. */
const CUSTOMER = 'a customer with a long name, '.repeat(4)

async function begin(t) {
  const db = await open(':memory:')
  after(t, () => db.close())
  const payments = await db.createCollection('payments', { provable: true })
  await payments.createIndex('by_customer', ['customer_name', 'paid_at'])
  await payments.makeProvable('by_customer', { sum: 'amount' })
  const paid = { customer_name: CUSTOMER, paid_at: new Date(1000), amount: LARGE }
  await payments.insert(paid, { key: 'p-1' })
  await payments.insert({ customer_name: 'Ada', amount: 1 }, { key: 'p-2' })
  return { db, payments, verifierKey: await db.verifierKey() }
}

test('a sum is exact text', async t => {
  const { payments, verifierKey } = await begin(t)
  const filter = { customer_name: CUSTOMER }
  const totals = await payments.countVerified(filter, { sum: 'amount' })
  assert.deepEqual(totals, { count: 1, sum: LARGE })
  const answer = await payments.proveFind(filter, { sum: 'amount' })
  assert.equal(checkAnswer(answer, { verifierKey }).sum, LARGE)
})

test('results have the types of the package', async t => {
  const { db, payments, verifierKey } = await begin(t)
  const { seq } = await payments.get('p-2')
  await payments.erase('p-2', { reason: 'request 1' })
  const filter = { customer_name: CUSTOMER, paid_at: { $gte: new Timestamp(1000) } }
  const checked = checkAnswer(await payments.proveFind(filter), { verifierKey, filter })
  assert.deepEqual(checked.records, [await payments.get('p-1')])
  assert.deepEqual(checked.filter, filter)
  assert.ok(checked.time instanceof Timestamp)

  const answer = await payments.proveFind({ $key: 'p-2' })
  const [{ erasureSeq, ...erased }] = checkAnswer(answer, { verifierKey }).erasedRevisions
  assert.deepEqual(erased, { key: 'p-2', seq, revision: 1, reason: 'request 1' })
  assert.ok(erasureSeq > seq)

  const modelled = db.collection('payments', { parse: ({ amount }) => ({ parsed: amount }) })
  assert.deepEqual((await modelled.findVerified(filter).first()).document, { parsed: LARGE })
})

test('a check refuses a missing audit, totals for an empty filter, and wrong options', async t => {
  const { payments, verifierKey } = await begin(t)
  const answer = await payments.proveFind({}, { totals: true })
  const [auditor] = verifierKey.split('\n')
  for (const [options, code, detail] of [
    [{ auditor, audits: '' }, 'unverified', /has not signed its statement/],
    [{ filter: {} }, 'integrity_violation', /it has the form totals/],
    [{ auditor }, 'invalid_argument', /only one of auditor and audits/],
    [{ audits: '' }, 'invalid_argument', /only one of auditor and audits/],
    [{ history: true, sum: 'amount' }, 'invalid_argument', /a history or totals, but not both/],
    [{ totals: 'yes' }, 'invalid_argument', /totals must be true or false/],
    [{ filter: '' }, 'invalid_argument', /object/],
    [{ filtre: {} }, 'invalid_argument', /there is no option "filtre"/],
  ]) {
    assert.throws(() => checkAnswer(answer, { verifierKey, ...options }), { code, detail })
  }
  assert.throws(() => checkAnswer('text', { verifierKey }), /must be a Buffer or Uint8Array/)
  assert.throws(() => checkAnswer(answer), /needs options with a verifierKey/)
})

test('a collection names a wrong argument', async t => {
  const { payments } = await begin(t)
  const refused = (call, detail) => assert.rejects(call, { code: 'invalid_argument', detail })
  await refused(payments.makeProvable('by_customer', { sum: ['amount'] }), /sum must be a string/)
  await refused(payments.makeProvable('by_customer', 'amount'), /such as { sum/)
  await refused(payments.proveFind('p-1'), /object/)
  await refused(payments.findVerified({}, { asOfSeq: -1 }).all(), /asOfSeq must be a whole/)
  await refused(payments.countVerified({}, { sum: true }), /sum must be a string/)
})

test('a check warns of a witness that has not signed, and fails if it is required', async t => {
  const { payments, verifierKey: own } = await begin(t)
  const verifierKey = `${own}\nwitness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X`
  for (const [judge, file] of [
    [check, await payments.prove('p-1')],
    [checkAnswer, await payments.proveFind({ $key: 'p-1' })],
  ]) {
    assert.equal(judge(file, { verifierKey: own }).assessment.summary, 'proven')
    const warned = once(process, 'warning')
    assert.match(judge(file, { verifierKey }).assessment.summary, /warning: the witness .* has not/)
    assert.equal((await warned)[0].name, 'ProofWarning')
    const required = { verifierKey: `${verifierKey}\nwitnesses 1` }
    assert.throws(() => judge(file, required), { code: 'unverified' })
  }
})

test('verified reads warn once of a witness that is not required, and of other types', async t => {
  const folder = await mkdtemp(join(tmpdir(), 'blockdb-'))
  after(t, () => rm(folder, { recursive: true }))
  const first = await open(folder)
  const own = await first.verifierKey()
  await first.close()
  const keys = join(folder, 'auditor.key')
  const witness = 'witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X'
  await writeFile(keys, `${own}\n${witness}`)
  const db = await open(folder, { verifierKey: keys })
  const warnings = []
  const note = warning => warnings.push(warning.message)
  process.on('warning', note)
  try {
    const payments = await db.createCollection('payments')
    await payments.createIndex('by_customer', ['customer'])
    await payments.makeProvable('by_customer')
    await payments.insert({ customer: '17' }, { key: 'p-1' })
    await payments.getVerified('p-1')
    await payments.scanVerified().all()
    assert.deepEqual(await payments.findVerified({ customer: 17 }).all(), [])
    await new Promise(setImmediate)
    assert.equal(warnings.length, 2)
    assert.match(warnings[0], /witnesses in the verifier keys are not required/)
    assert.match(warnings[1], /also has values of the type text/)
  } finally {
    process.off('warning', note)
    await db.close()
  }
})

test('a check can require a collection and a time, and a verification takes a key', async t => {
  const { db, payments, verifierKey } = await begin(t)
  const [receipt, answer] = [await payments.prove('p-1'), await payments.proveFind({})]
  for (const [judge, file] of [
    [check, receipt],
    [checkAnswer, answer],
  ]) {
    assert.equal(judge(file, { verifierKey, collection: 'payments' }).collection, 'payments')
    const other = { verifierKey, collection: 'refunds' }
    assert.throws(() => judge(file, other), { code: 'integrity_violation' })
  }
  assert.equal(checkAnswer(answer, { verifierKey, completeUntil: new Date(0) }).count, 2)
  const later = { verifierKey, completeUntil: new Date(Date.now() + 60_000) }
  assert.throws(() => checkAnswer(answer, later), { code: 'unverified' })
  assert.equal((await db.verify({ verifierKey })).isClean, true)
  const foreign = (await begin(t)).verifierKey
  assert.equal((await db.verify({ verifierKey: foreign })).isClean, false)
})
