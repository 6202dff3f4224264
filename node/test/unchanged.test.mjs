// `update` keeps the precision of the values that its function does not change, and loses no change.

import assert from 'node:assert/strict'
import test from 'node:test'
import { open, Timestamp } from 'blockdb/sync'
import { z } from 'zod'
// Programs cannot write a whole float, or see one.
import { Float } from '../dist/float.js'
import { after } from './support/after.mjs'
import { picker } from './support/random.mjs'

const MS = Date.UTC(2026, 0, 1)

/** Returns a database, and the function that checks that a key has exactly this stored document. */
function prepare(t, schema = { type: 'object' }) {
  const db = open(':memory:')
  after(t, () => db.close())
  const stored = db.createCollection('orders', { revisions: true, schema })
  function assertStored(key, expected, message) {
    // A difference tells 12 from 12.0.
    stored.put(key, expected)
    assert.deepEqual(stored.diffRevisions(key).fields, [], message)
  }
  return { db, stored, assertStored }
}

const Line = z.object({ id: z.int(), weight: z.number(), at: z.coerce.date() })
const order = lines =>
  z.object({
    n: z.number(),
    at: z.coerce.date(),
    first: Line,
    lines,
    weights: z.array(z.number()),
    times: z.array(z.coerce.date()),
  })
const byId = (one, other) => one.id - other.id
const MODELS = {
  none: undefined,
  plain: order(z.array(Line)),
  sorting: order(z.array(Line).transform(lines => lines.toSorted(byId))),
}

const removeLine = it => it.lines.shift()
const addLine = it => it.lines.push({ id: 100 + it.lines.length, weight: 12, at: new Date(MS) })

/** Each change has the same effect on the document that the function gets, and on the exact one. */
const CHANGES = [
  () => {},
  it => (it.n = 7),
  it => (it.first.weight = 0.5),
  it => (it.first = { ...it.first, id: 9 }),
  it => (it.at = new Date(it.at.getTime())),
  it => (it.at = it.first.at),
  it => it.lines.reverse(),
  removeLine,
  it => (it.lines[0].weight = 7),
  it => (it.lines[0].at = new Date(MS)),
  it => ([it.lines[0].at, it.lines[1].at] = [it.lines[1].at, it.lines[0].at]),
  addLine,
  it => it.weights.unshift(7),
  it => it.weights.push(12),
  it => it.times.reverse(),
  it => it.times.unshift(new Date(MS)),
]

test('after random changes, exactly the changed values differ', t => {
  const { db, stored, assertStored } = prepare(t)
  for (let seed = 1; seed <= 600; seed++) {
    const pick = picker(seed * 7919)
    // Many values are equal for JavaScript, so that a wrong match shows.
    const number = () => pick(12, new Float(12), new Float(-0), new Float(2 ** 40), 1.5)
    const time = () => new Timestamp(MS + pick(0, 0, 1), pick(0, 1, 2, 999))
    const line = id => ({ id, weight: number(), at: time(), ...pick({}, { hidden: number() }) })
    const name = pick(...Object.keys(MODELS))
    const exact = {
      n: number(),
      at: time(),
      first: line(0),
      lines: pick([1, 2, 3, 4], [3, 1, 4, 2]).map(line),
      weights: [number(), number(), number()],
      times: [time(), time(), time()],
      hidden: [{ weight: number() }, number(), time()],
    }
    const key = String(seed)
    stored.put(key, exact)

    const changes = [pick(...CHANGES), pick(...CHANGES)]
    // With unknown fields, one write cannot both remove and add an item.
    if (changes.includes(removeLine) && changes.includes(addLine)) continue
    const change = it => changes.forEach(each => each(it))
    const copying = it => (change(it), { ...it })
    db.collection('orders', MODELS[name]).update(key, pick(change, copying))
    if (name === 'sorting') exact.lines.sort(byId)
    change(exact)
    if (name === 'sorting') exact.lines.sort(byId)
    assertStored(key, exact, `seed ${seed}, model ${name}: ${changes.join('; ')}`)
  }
})

test('the check of these tests tells a float from an integer', t => {
  const { stored, assertStored } = prepare(t)
  stored.put('o', { n: new Float(12) })
  assert.throws(() => assertStored('o', { n: 12 }), assert.AssertionError)
})

test('copied items keep their values', t => {
  const { db, stored, assertStored } = prepare(t)
  const lines = [1, 2].map(id => ({ id, weight: new Float(id), at: new Timestamp(MS, id) }))
  const change = it => ({ lines: it.lines.map(line => ({ ...line, id: 0 })) })
  for (const model of [undefined, z.object({ lines: z.array(Line) })]) {
    stored.put('o', { lines })
    db.collection('orders', model).update('o', change)
    assertStored('o', change({ lines }))
  }
})

test('the conversions and the defaults of a model are stored', t => {
  const { db, stored, assertStored } = prepare(t)
  const Order = z.preprocess(
    it => (it.unit === 'euro' ? { ...it, unit: 'cent', sum: it.sum * 100 } : it),
    z.object({ unit: z.string(), sum: z.int(), at: z.coerce.date(), n: z.int().default(1) }),
  )
  for (const [change, sum] of [
    [() => {}, 1200],
    [it => void (it.sum = 12), 12],
  ]) {
    stored.put('o', { unit: 'euro', sum: new Float(12), at: '2026-01-01T00:00:00Z' })
    db.collection('orders', Order).update('o', change)
    assertStored('o', { unit: 'cent', sum, at: new Date(MS), n: 1 })
  }
})

test('a float is not kept where the schema needs an integer', t => {
  const member = (unit, type) => ({ properties: { unit: { const: unit }, n: { type } } })
  const schema = { anyOf: [member('kg', 'number'), member('pieces', 'integer')] }
  const { stored, assertStored } = prepare(t, schema)
  stored.put('o', { unit: 'kg', n: new Float(12) })
  stored.update('o', it => ({ ...it, unit: 'pieces' }))
  assertStored('o', { unit: 'pieces', n: 12 })
})
