// `update` keeps the stored form of the values that its function does not change, and loses no change.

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
  function assertStored(key, expected, message = key) {
    // A difference tells 12 from 12.0.
    stored.put(key, expected)
    assert.deepEqual(stored.diffRevisions(key).fields, [], message)
  }
  return { db, stored, assertStored }
}

const Line = z.object({ id: z.int(), weight: z.number(), at: z.coerce.date() })
const Order = z.object({
  n: z.number(),
  at: z.coerce.date(),
  first: Line,
  lines: z.array(Line),
  weights: z.array(z.number()),
})

/** Each change has the same effect on the document that the function gets, and on the exact one. */
const CHANGES = [
  () => {},
  it => (it.n = 7),
  it => (it.first.weight = 0.5),
  it => (it.first = { ...it.first, id: 9 }),
  it => (it.at = new Date(it.at.getTime() + 5)),
  it => it.lines.reverse(),
  it => it.lines.shift(),
  it => it.lines.push({ id: 9, weight: 12, at: new Date(MS + 9) }),
  it => it.weights.unshift(7),
  it => it.weights.push(12),
]

test('after a random change, exactly the changed values differ', t => {
  const { db, stored, assertStored } = prepare(t)
  for (let seed = 1; seed <= 300; seed++) {
    const pick = picker(seed * 7919)
    // Many values are equal for JavaScript, so that a wrong match shows.
    const number = () => pick(12, new Float(12), new Float(-0), new Float(2 ** 40), 1.5)
    const time = () => new Timestamp(MS + pick(0, 0, 1), pick(0, 1, 2, 999))
    const line = id => ({ id, weight: number(), at: time(), ...pick({}, { hidden: number() }) })
    const exact = {
      n: number(),
      at: time(),
      first: line(0),
      lines: [3, 1, 4, 2].map(line),
      weights: [number(), number(), number()],
      hidden: [{ weight: number() }, number(), time()],
    }
    const key = String(seed)
    stored.put(key, exact)

    const change = pick(...CHANGES)
    const inPlace = it => void change(it)
    const copying = it => (change(it), { ...it })
    db.collection('orders', pick(undefined, Order)).update(key, pick(inPlace, copying))
    change(exact)
    assertStored(key, exact, `seed ${seed}: ${change}`)
  }
})

test('the check of these tests tells a float from an integer', t => {
  const { stored, assertStored } = prepare(t)
  stored.put('o', { n: new Float(12) })
  assert.throws(() => assertStored('o', { n: 12 }), assert.AssertionError)
})

const Card = z.string().transform(text => `****${text.slice(-4)}`)
const State = z.enum(['open', 'unknown']).catch('unknown')

/** Types, each with stored values that it converts, and a value that it leaves as it is. Lists are not changed. */
const CONVERTING = [
  [State, ['refunded', 5, { a: 1 }], 'open'],
  [Card, ['4111111111111111', '5500000000001111'], '****9999'],
  [z.coerce.number(), ['12345678901234567.50', new Float(12), '7'], 3],
  [z.coerce.date(), ['2026-01-01', new Timestamp(MS, 7)], new Date(MS + 5)],
  [z.array(z.enum(['a'])).catch([]), [['a', 'b'], 'a', [{ b: 1 }]]],
  [z.array(z.int()).transform(all => all.filter(n => n > 0).toSorted()), [[2, 0, 1]]],
  [z.string().optional().catch(undefined), [5, ['x']], 'text'],
  [z.object({ a: z.int() }).nullable().catch(null), [{ a: 'x' }], { a: 1 }],
]

test('with random converting models, exactly the changed values differ', t => {
  const { db, stored, assertStored } = prepare(t)
  for (let seed = 1; seed <= 400; seed++) {
    const pick = picker(seed * 104_729)
    const kinds = { a: pick(...CONVERTING), b: pick(...CONVERTING), c: pick(...CONVERTING) }
    const each = make =>
      Object.fromEntries(Object.entries(kinds).map(([name, kind]) => [name, make(kind)]))
    const values = () => each(([, forms]) => pick(...forms))
    const shape = each(([type]) => type)
    const model = z.object({ ...shape, inner: z.object(shape) })
    const exact = { ...values(), inner: { ...values(), hidden: new Float(1) } }
    const name = pick('a', 'b', 'c')
    const changes = [
      () => {},
      it => (it[name] = kinds[name][2] ?? it[name]),
      it => (it.inner[name] = kinds[name][2] ?? it.inner[name]),
      it => (it.inner = { ...it.inner }),
    ]
    const chosen = [pick(...changes), pick(...changes)]
    const change = it => chosen.forEach(each => each(it))
    const key = String(seed)
    stored.put(key, exact)
    const copying = it => (change(it), { ...it })
    db.collection('orders', model).update(key, pick(change, copying))
    change(exact)
    assertStored(key, exact, `seed ${seed}: ${chosen.join('; ')}`)
  }
})

const inCents = it => (it.unit === 'euro' ? { ...it, unit: 'cent', sum: it.sum * 100 } : it)
const Sum = z.preprocess(inCents, z.object({ unit: z.string(), sum: z.int(), state: State }))
const euros = { unit: 'euro', sum: new Float(12), state: 'old' }
const Total = z.object({ n: z.int(), total: z.int() }).transform(it => ({ ...it, total: it.n * 2 }))
const States = z.object({ all: z.array(State) })
const Times = z.object({ a: z.coerce.date(), b: z.coerce.date() })
const times = { a: new Timestamp(MS, 1), b: new Timestamp(MS + 1, 2) }
const cards = { cards: [{ card: '41111' }, { card: '52222' }] }
const Cards = z.object({ cards: z.array(z.object({ card: Card })) })

/** A model, a stored document, a change, and the document that is stored then. */
const CASES = {
  'an amount and its unit stay together': [Sum, euros, () => {}, euros],
  'an equal assignment changes nothing': [Sum, euros, it => (it.state = 'unknown'), euros],
  'another value with the same mask counts as equal': [
    z.object({ card: Card }),
    { card: '41111' },
    it => (it.card = '51111'),
    { card: '41111' },
  ],
  'a computed field follows its source': [
    Total,
    { n: new Float(1), total: 2 },
    it => it.n++,
    { n: 2, total: 4 },
  ],
  'defaults are written': [
    z.object({
      n: z.int().default(1),
      all: z.array(z.object({ n: z.int().default(2) })),
    }),
    { all: [{ hidden: 1 }] },
    () => {},
    { n: 1, all: [{ hidden: 1, n: 2 }] },
  ],
  'plain items stay in a longer list': [
    States,
    { all: ['x', 'y'] },
    it => it.all.push('open'),
    { all: ['x', 'y', 'open'] },
  ],
  'an equal date keeps the microseconds': [Times, times, it => (it.a = new Date(MS)), times],
  'without a model, dropping them is a change': [
    undefined,
    { ...times, n: new Float(1) },
    it => (it.a = new Date(MS)),
    { ...times, a: new Date(MS), n: new Float(1) },
  ],
}

for (const [name, [model, document, change, expected]] of Object.entries(CASES)) {
  test(name, t => {
    const { db, stored, assertStored } = prepare(t)
    stored.put('o', document)
    db.collection('orders', model).update('o', it => void change(it))
    assertStored('o', expected)
  })
}

const REFUSED = {
  'a kept unit would undo the change': [Sum, euros, it => (it.sum = 12), /hides or converts/],
  'a list with converted items loses one': [
    States,
    { all: ['x', 'y'] },
    it => it.all.pop(),
    /"all"/,
  ],
  'a masked item is replaced': [Cards, cards, it => (it.cards[0] = { card: '77777' }), /"cards"/],
}

for (const [name, [model, document, change, message]] of Object.entries(REFUSED)) {
  test(`an update is refused if ${name}`, t => {
    const { db, stored, assertStored } = prepare(t)
    stored.put('o', document)
    const update = () => db.collection('orders', model).update('o', it => void change(it))
    assert.throws(update, { code: 'invalid_argument', message })
    assertStored('o', document)
  })
}

test('a computed default is stored as the function has seen it', t => {
  const { db, stored, assertStored } = prepare(t)
  let count = 0
  const next = () => ++count
  const model = z.object({ id: z.int().default(next), state: State })
  stored.put('o', { state: 'old' })
  let seen
  db.collection('orders', model).update('o', it => void (seen = { ...it }))
  assertStored('o', { ...seen, state: 'old' })
})

test('the values of the model are written if the schema refuses a stored one', t => {
  const member = (unit, type) => ({ properties: { unit: { const: unit }, n: { type } } })
  const schema = { anyOf: [member('text', 'string'), member('pieces', 'integer')] }
  const { db, stored, assertStored } = prepare(t, schema)
  const model = z.object({ unit: z.string(), n: z.coerce.number() })
  stored.put('o', { hidden: 1, unit: 'text', n: '2' })
  db.collection('orders', model).update('o', it => ({ ...it, unit: 'pieces' }))
  assertStored('o', { hidden: 1, unit: 'pieces', n: 2 })
})

test('a float is not kept where the schema needs an integer', t => {
  const member = (unit, type) => ({ properties: { unit: { const: unit }, n: { type } } })
  const schema = { anyOf: [member('kg', 'number'), member('pieces', 'integer')] }
  const { stored, assertStored } = prepare(t, schema)
  stored.put('o', { unit: 'kg', n: new Float(12) })
  stored.update('o', it => ({ ...it, unit: 'pieces' }))
  assertStored('o', { unit: 'pieces', n: 12 })
})
