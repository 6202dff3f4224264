// Declarations with a model. `tests/conformance/declarations.scenario` has those without one.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { database } from './support/after.mjs'

const Payment = z.object({
  requestId: z.string(),
  payer: z.object({ city: z.string() }).nullish(),
  lines: z.array(z.object({ price: z.string() })).default([]),
  extra: z.record(z.string(), z.number()).optional(),
})

test('an index or a setting must name a field that the model stores', async t => {
  const db = await database(t, sync)
  const indexes = {
    by_request: { fields: 'requestId', unique: true },
    by_city: ['payer.city', '-$actor'],
    by_price: '$number(lines.price)',
    by_extra: 'extra.any',
  }
  const payments = db.createCollection('payments', Payment, { indexes })
  assert.deepEqual(
    payments
      .indexes()
      .map(index => index.name)
      .sort(),
    Object.keys(indexes).sort(),
  )
  payments.createIndex('more', ['-$time(extra.at)', '$actor'])

  for (const field of ['request_id', 'payer.town', '-$number(lines.cost)', 'requestId,-extras']) {
    const isUnknown = { code: 'invalid_argument', message: /which the model lacks/ }
    assert.throws(() => db.createCollection('p', Payment, { indexes: { i: field } }), isUnknown)
    assert.throws(() => payments.createIndex('i', field, { unique: true }), isUnknown)
  }
  assert.throws(() => db.createCollection('p', Payment, { keyField: 'request_id' }), /"requestId"/)
  const misspelt = { indexes: { i: { fields: 'requestId', uniqe: true } } }
  assert.throws(() => db.createCollection('p', Payment, misspelt), /no option "uniqe"/)
  assert.equal(db.collections().length, 1)
})

test('an index on a field that only another model stores works, with a warning', async t => {
  const db = sync.open(':memory:')
  t.after(() => db.close())
  const emitWarning = t.mock.method(process, 'emitWarning', () => {})
  const users = db.createCollection('users')
  users.insert({ name: 'ada', city: 'London' })
  db.collection('users', z.object({ name: z.string() })).createIndex('by_city', 'city')
  assert.equal(users.explain({ city: 'London' }).index, 'by_city')
  assert.match(emitWarning.mock.calls[0].arguments[0], /"city", which the model lacks/)
})

test('a model with open, alternative or recursive fields accepts their names', async t => {
  const db = await database(t, sync)
  const Tree = z.object({ name: z.string(), children: z.lazy(() => z.array(Tree)) })
  const Either = z.union([z.object({ a: z.object({ b: z.int() }) }), z.object({ a: z.any() })])
  const cases = [
    [Payment.loose(), 'other'],
    [{ parse: value => value }, 'other'],
    [Tree, 'children.children.name'],
    [Either, 'a.c'],
  ]
  for (const [index, [model, field]] of cases.entries()) {
    const collection = db.createCollection(`c${index}`, model, { indexes: { i: field } })
    assert.equal(collection.createIndex('j', `-${field}`).state, 'ready')
  }
})

test('a new optional field is applied, and the earlier worker still starts', async t => {
  const db = await database(t, sync)
  const start = model =>
    db.createCollection('payments', model, { schema: z.toJSONSchema(model), ifNotExists: true })
  const models = [Payment, Payment.extend({ note: z.string().optional() }), Payment]
  const versions = models.map(model => start(model).insert({ requestId: 'r' }).schema)
  assert.deepEqual(versions, [1, 2, 2])
})

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`a default that the model computes stays out of the schema (${name})`, async t => {
    const db = await database(t, module)
    const id = z.string().default(randomUUID)
    const Line = z.object({ id, lines: z.lazy(() => z.array(Line)).default(() => []) })
    const Order = z.object({
      id,
      at: z.date().default(() => new Date()),
      text: z.string().default(() => new Date().toISOString()),
      ms: z.int().default(() => Date.now()),
      caught: z.string().catch(() => randomUUID()),
      line: Line.nullish(),
      byName: z.record(z.string(), z.tuple([z.object({ id })])).optional(),
      role: z.string().default('guest'),
    })
    const start = (model, reused) => {
      const schema = z.toJSONSchema(model, { unrepresentable: 'any', reused })
      return db.createCollection(reused, model, { schema, ifNotExists: true })
    }
    for (const reused of ['inline', 'ref']) {
      await start(Order, reused)
      const { schema, document } = await (await start(Order, reused)).insert({})
      assert.equal(schema, 1)
      assert.equal(document.id.length, 36)
      const plain = await db.collection(reused).insert({ line: { lines: [] } })
      assert.deepEqual(plain.document, { line: { lines: [] }, role: 'guest' })

      await start(Order.extend({ size: z.int().default(1) }), reused)
      assert.deepEqual((await db.collection(reused).insert({})).document, {
        role: 'guest',
        size: 1,
      })
    }
  })
}

test('a schema with constant defaults is stored as it is given', async t => {
  const db = await database(t, sync)
  const model = Payment.extend({ since: z.date().default(() => new Date(0)) })
  const schema = z.toJSONSchema(model, { unrepresentable: 'any' })
  db.createCollection('payments', { schema })
  const payments = db.createCollection('payments', model, { schema, ifNotExists: true })
  assert.equal(payments.insert({ requestId: 'r' }).schema, 1)
})

test('a model is not a schema', async t => {
  const db = await database(t, sync)
  assert.throws(() => db.createCollection('p', { schema: Payment }), /z\.toJSONSchema/)
  assert.throws(() => db.createCollection('p', { model: Payment }), /name, model, options/)
  assert.throws(() => db.createCollection('p').setSchema(Payment), /z\.toJSONSchema/)
})

test('a string names several fields of an index, separated by commas', async t => {
  const db = await database(t, blockdb)
  const indexes = { by_ref: { fields: 'tenant,ref', unique: true, sparse: true } }
  const payments = await db.createCollection('payments', { indexes })
  await payments.insert({ tenant: 't', ref: 1 })
  await payments.insert({ tenant: 't', ref: 2 })
  await assert.rejects(payments.insert({ tenant: 't', ref: 1 }), { code: 'duplicate_key' })

  const cases = [
    [' a , -b', ['a', '-b']],
    ['a\\,b,c', ['a\\,b', 'c']],
    ['a\\\\,b', ['a\\\\', 'b']],
    ['a\\ ,b', ['a\\ ', 'b']],
    [['a,b'], ['a,b']],
  ]
  for (const [position, [given, fields]] of cases.entries()) {
    assert.deepEqual((await payments.createIndex(`index_${position}`, given)).fields, fields)
  }
})
