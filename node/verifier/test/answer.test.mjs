// What `checkAnswer` returns and throws. `answers.json` has answers of `blockdb prove` for a collection of payments, its
// verifier key, and the key and the audits of a monitor.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { check, checkAnswer, Timestamp } from '@blockdb/verifier'

const { verifierKey, auditor, audits, answers } = JSON.parse(
  readFileSync(new URL('answers.json', import.meta.url), 'utf8'),
)
const bytes = name => Buffer.from(answers[name], 'base64')
const checked = (name, options) => checkAnswer(bytes(name), { verifierKey, ...options })
const refused = (name, options, code, detail) =>
  assert.throws(() => checked(name, options), { name: 'BlockDBError', code, detail })
const filter = { customer: 17 }

test('an answer gives its question, its records, and up to where it is complete', () => {
  const { records, time, origin, covered, size, statementSeq, assessment, ...others } = checked(
    'records',
    {
      filter,
    },
  )
  assert.deepEqual(
    records.map(({ collection, key, revision, document }) => [collection, key, revision, document]),
    [
      ['payments', 'p-2', 1, { customer: 17, amount: 0.1 }],
      ['payments', 'p-1', 2, { customer: 17, amount: '90071992547409930.25' }],
    ],
  )
  assert.ok(time instanceof Timestamp && time >= records[1].timestamp)
  assert.ok(origin.endsWith('/payments') && covered === size && statementSeq < size)
  assert.match(assessment.summary, /warning: an erased record can have matched/)
  assert.deepEqual(others, {
    collection: 'payments',
    filter,
    form: 'records',
    asOfSeq: null,
    erasedRevisions: [],
    count: 2,
    sum: null,
    sumField: null,
    erased: 1,
    witnesses: 0,
    auditor: null,
    since: null,
    replaces: null,
  })
})

test('totals, histories, absent and erased keys have their results', () => {
  const { count, sum, sumField, records } = checked('totals', { filter, sum: 'amount' })
  assert.deepEqual([count, sum, sumField, records], [2, '90071992547409930.35', 'amount', []])
  const history = checked('history', { key: 'p-1', history: true })
  assert.deepEqual(
    history.records.map(it => it.revision),
    [1, 2],
  )
  assert.equal(checked('earlier', { key: 'p-1', asOfSeq: 3 }).records[0].revision, 1)
  assert.equal(checked('absent', { key: 'p-9' }).count, 0)
  const [{ seq, erasureSeq, ...erased }] = checked('erased', { key: 'p-3' }).erasedRevisions
  assert.deepEqual(erased, { key: 'p-3', revision: 1, reason: 'requested' })
  assert.ok(seq < erasureSeq)
})

test('the answer to another question is refused, and a filter or a key alone asks for records', () => {
  for (const [name, options] of [
    ['totals', { filter }],
    ['totals', { filter, totals: false }],
    ['totals', { sum: 'fee' }],
    ['history', { key: 'p-1' }],
    ['earlier', { key: 'p-1' }],
    ['absent', { key: 'p-1' }],
    ['records', { filter: { customer: '17' } }],
    ['records', { totals: true }],
    ['records', { history: true }],
  ]) {
    refused(name, options, 'integrity_violation', /another query/)
  }
  assert.equal(checked('totals').form, 'totals')
})

test('each type of value in a filter is compared exactly', () => {
  const filter = {
    customer: 9007199254740993n,
    at: Timestamp.fromText('2026-03-03T12:00:00.000001Z'),
    file: new Uint8Array([1, 255]),
    rate: { $gte: 0.1, $lt: 2 ** 60 },
  }
  assert.deepEqual(checked('values', { filter }).filter, filter)
  const rounded = { ...filter, at: new Date(filter.at.getTime()) }
  refused('values', { filter: rounded }, 'integrity_violation', /another query/)
})

test('an auditor, witnesses and an origin can be required', () => {
  assert.equal(checked('records', { auditor, audits }).auditor, auditor.split('+')[0])
  refused('records', { auditor, audits: '' }, 'unverified', /has not signed/)
  refused('records', { witnesses: 1 }, 'unverified', /witnesses/)
  refused('records', { origin: 'a/b/c' }, 'integrity_violation', /expected the log/)
})

test('a changed answer is refused, and invalid arguments are named', () => {
  const changed = bytes('records')
  changed[changed.indexOf('90071992')] ^= 1
  assert.throws(() => checkAnswer(changed, { verifierKey }), { code: 'integrity_violation' })
  assert.throws(() => check(bytes('records'), { verifierKey }), { code: 'invalid_argument' })
  assert.throws(
    () => checkAnswer('x', { verifierKey }),
    /a completeness proof must be a Uint8Array/,
  )
  for (const [options, detail] of [
    [{ auditor }, /give both/],
    [{ history: true, totals: true }, /not both/],
    [{ filter: '{}' }, /filter must be an object/],
    [{ filter: { customer: undefined } }, /filter.customer is not a value/],
    [{ filter: { customer: new Map() } }, /filter.customer is not a value/],
    [{ sum: 1 }, /sum must be a string/],
    [{ filters: {} }, /there is no option/],
  ]) {
    refused('records', options, 'invalid_argument', detail)
  }
})
