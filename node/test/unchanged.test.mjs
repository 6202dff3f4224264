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

const reverseLines = it => it.lines.reverse()
const removeLine = it => it.lines.shift()
const addLine = it => it.lines.push({ id: 100 + it.lines.length, weight: 12, at: new Date(MS + 9) })

/** Each change has the same effect on the document that the function gets, and on the exact one. */
const CHANGES = [
  () => {},
  it => (it.n = 7),
  it => (it.first.weight = 0.5),
  it => (it.first = { ...it.first, id: 9 }),
  it => (it.at = new Date(it.at.getTime() + 5)),
  reverseLines,
  removeLine,
  it => (it.lines[0].weight = 7),
  it => (it.lines[0].at = new Date(MS + 7)),
  addLine,
  it => it.weights.unshift(7),
  it => it.weights.push(12),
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
    const storedLines = [...exact.lines]
    if (name === 'sorting') exact.lines.sort(byId)
    const before = JSON.stringify(exact.lines)
    change(exact)
    if (name === 'sorting') exact.lines.sort(byId)
    // An unchanged list keeps its stored order.
    const reversals = changes.filter(each => each === reverseLines).length
    if (JSON.stringify(exact.lines) === before && reversals !== 1) exact.lines = storedLines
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

const Card = z.string().transform(text => `****${text.slice(-4)}`)
const State = z.enum(['open', 'unknown']).catch('unknown')
const Item = z.object({ sku: z.int(), n: z.int(), card: Card, state: State })

/** Types, each with stored values that it converts, and a value that it leaves as it is. */
const CONVERTING = [
  [State, ['refunded', 5, { a: 1 }], 'open'],
  [Card, ['4111111111111111', '5500000000001111'], '****9999'],
  [z.coerce.number(), ['12345678901234567.50', new Float(12), '7'], 3],
  [z.coerce.date(), ['2026-01-01', new Timestamp(MS, 7)], new Date(MS + 5)],
  [z.array(z.enum(['a'])).catch([]), [['a', 'b'], 'a', [{ b: 1 }]], ['a']],
  [z.array(z.int()).transform(all => all.filter(n => n > 0).toSorted()), [[2, 0, 1]], [3]],
  [z.string().optional().catch(undefined), [5, ['x']], 'text'],
  [z.object({ a: z.int() }).nullable().catch(null), [{ a: 'x' }], { a: 1 }],
]

const removeItem = it => it.items.shift()
const addItem = it =>
  it.items.push({ sku: 9 + it.items.length, n: 1, card: '****1111', state: 'unknown' })

test('with random converting models, exactly the changed values differ', t => {
  const { db, stored, assertStored } = prepare(t)
  for (let seed = 1; seed <= 400; seed++) {
    const pick = picker(seed * 104_729)
    const kinds = { a: pick(...CONVERTING), b: pick(...CONVERTING), c: pick(...CONVERTING) }
    const each = make =>
      Object.fromEntries(Object.entries(kinds).map(([name, kind]) => [name, make(kind)]))
    const values = () => each(([, forms]) => pick(...forms))
    const shape = each(([type]) => type)
    const model = z.object({ ...shape, inner: z.object(shape), items: z.array(Item) })
    const item = sku => ({ sku, n: 1, card: `${sku}00001111`, state: pick('open', `old ${sku}`) })
    const exact = {
      ...values(),
      inner: { ...values(), hidden: new Float(1) },
      items: [1, 2, 3].map(item),
    }
    const name = pick('a', 'b', 'c')
    const changes = [
      () => {},
      it => (it[name] = kinds[name][2]),
      it => (it.inner[name] = kinds[name][2]),
      it => (it.inner = { ...it.inner }),
      it => it.items.reverse(),
      removeItem,
      it => it.items[0].n++,
      addItem,
    ]
    const copyItems = it => (it.items = it.items.map(each => ({ ...each, n: 5 })))
    const chosen = pick([pick(...changes), pick(...changes)], [pick(...changes)], [copyItems])
    const change = it => chosen.forEach(each => each(it))
    const key = String(seed)
    stored.put(key, exact)
    const copying = it => (change(it), { ...it })
    const update = () => db.collection('orders', model).update(key, pick(change, copying))
    if (chosen.includes(removeItem) && chosen.includes(addItem)) {
      assert.throws(update, { code: 'invalid_argument' })
    } else {
      update()
      change(exact)
    }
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
  'a kept unit does not undo a change': [
    Sum,
    euros,
    it => (it.sum = 12),
    { unit: 'cent', sum: 12, state: 'old' },
  ],
  'an equal assignment changes nothing': [Sum, euros, it => (it.state = 'unknown'), euros],
  'another value with the same mask is a change': [
    z.object({ card: Card }),
    { card: '41111' },
    it => (it.card = '51111'),
    { card: '****1111' },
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
      all: z.array(z.object({ state: State, n: z.int().default(2) })),
    }),
    { all: [{ state: 'old' }] },
    () => {},
    { n: 1, all: [{ state: 'old', n: 2 }] },
  ],
  'plain items stay in a longer list': [
    States,
    { all: ['x', 'y'] },
    it => it.all.unshift('open'),
    { all: ['open', 'x', 'y'] },
  ],
  'an uncertain item gets the value of the model': [
    States,
    { all: ['x', 'y'] },
    it => it.all.pop(),
    { all: ['unknown'] },
  ],
  'items with only masked fields stay': [
    Cards,
    cards,
    it => it.cards.shift(),
    { cards: [{ card: '52222' }] },
  ],
  'cloned items stay': [
    Cards,
    cards,
    it => (it.cards = structuredClone(it.cards).reverse()),
    { cards: cards.cards.toReversed() },
  ],
  'an equal date keeps the microseconds': [Times, times, it => (it.a = new Date(MS)), times],
  'a moved date keeps them': [Times, times, it => (it.a = it.b), { a: times.b, b: times.b }],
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

const Entry = z.object({
  id: z.int(),
  q: z.int(),
  state: State,
  code: z.string().trim().toLowerCase().optional(),
  price: z.coerce.number().optional(),
  tags: z
    .array(z.enum(['a']))
    .catch(() => [])
    .optional(),
  pay: z.object({ card: Card }).optional(),
})
const Entries = z.object({ all: z.array(Entry) })
const entry = (id, q, state = 'open', rest = {}) => ({ id, q, state, ...rest })
const held = [entry(1, 1, 'hold'), entry(2, 1, 'refund'), entry(3, 1, 'lost')]
const withQ = q => each => ({ ...each, q })
const paid = { pay: { card: '41111' } }

/** A stored list, the function that makes the new one, and the list that is stored then or the field that is refused. */
const LISTS = {
  'copies in other positions': [
    held,
    all => all.slice(1).map(withQ(2)),
    held.slice(1).map(withQ(2)),
  ],
  'reversed copies': [held, all => all.map(withQ(2)).reverse(), held.map(withQ(2)).reverse()],
  'a copy and a new item': [
    [held[0]],
    all => [entry(9, 5, 'unknown'), withQ(2)(all[0])],
    [entry(9, 5, 'unknown'), entry(1, 2, 'hold')],
  ],
  'an appended item': [
    held,
    all => [...all, entry(9, 1, 'unknown')],
    [...held, entry(9, 1, 'unknown')],
  ],
  'fewer clones': [held, all => structuredClone(all).slice(1), held.slice(1)],
  'a new item with another state': [[held[0]], () => [entry(9, 5)], [entry(9, 5)]],
  'a new item with the same state': [[held[0]], () => [entry(9, 5, 'unknown')], 'state'],
  'a value that a third item shares': [held, all => all.with(0, entry(9, 1, 'unknown')), 'state'],
  'more different fields than equal ones': [
    [entry(1, 1, 'hold', { code: 'a' })],
    () => [entry(9, 1, 'unknown', { code: 'b' })],
    'state',
  ],
  'a copy of either of two items': [
    [entry(1, 2, 'hold'), entry(2, 1, 'refund')],
    all => all.slice(1).map(withQ(2)),
    'state',
  ],
  'two copies of one item': [[held[0]], all => [withQ(2)(all[0]), withQ(3)(all[0])], 'state'],
  'the same shortened list': [
    [entry(1, 1, 'open', { tags: ['b'] })],
    () => [entry(9, 5, 'open', { tags: [] })],
    'tags',
  ],
  'the same nested mask': [
    [entry(1, 1, 'open', paid)],
    () => [entry(9, 5, 'open', { pay: { card: '****1111' } })],
    'pay.card',
  ],
  'a moved nested object': [
    [entry(1, 1, 'open', paid)],
    ([{ pay }]) => [entry(9, 5, 'open', { pay })],
    [entry(9, 5, 'open', paid)],
  ],
  'conversions that lose nothing': [
    [entry(1, 1, 'open', { code: ' A ', price: '7' })],
    () => [entry(9, 5, 'open', { code: 'a', price: 7 })],
    [entry(9, 5, 'open', { code: 'a', price: 7 })],
  ],
}

for (const [name, [all, change, expected]] of Object.entries(LISTS)) {
  const isRefused = typeof expected === 'string'
  test(`a changed list with ${name} is ${isRefused ? 'refused' : 'stored'}`, t => {
    const { db, stored, assertStored } = prepare(t)
    stored.put('o', { all })
    const update = () =>
      db.collection('orders', Entries).update('o', it => ({ all: change(it.all) }))
    const message = isRefused && new RegExp(`"${expected}".*in place.*two writes`)
    if (isRefused) assert.throws(update, { code: 'invalid_argument', message })
    else update()
    assertStored('o', { all: isRefused ? all : expected })
  })
}

test('without a model, a new item gets nothing from the one that it replaces', t => {
  const { stored, assertStored } = prepare(t)
  stored.put('o', { all: [entry(1, 1, 'hold', { price: new Float(7) })] })
  const all = [entry(9, 5, 'open', { price: 7 })]
  stored.update('o', () => ({ all }))
  assertStored('o', { all })
})

test('a computed default is stored as the function has seen it', t => {
  const { db, stored, assertStored } = prepare(t)
  let count = 0
  const next = () => ++count
  const model = z.object({ id: z.int().default(next), n: z.int().catch(next), state: State })
  stored.put('o', { n: 'x', state: 'old' })
  let seen
  db.collection('orders', model).update('o', it => void (seen = { ...it }))
  assertStored('o', { ...seen, state: 'old' })
})

test('only the field that the schema refuses gets the value of the model', t => {
  const member = (unit, type) => ({ properties: { unit: { const: unit }, n: { type } } })
  const schema = { anyOf: [member('text', 'string'), member('pieces', 'integer')] }
  const { db, stored, assertStored } = prepare(t, schema)
  const model = z.object({ state: State, unit: z.string(), n: z.coerce.number() })
  stored.put('o', { state: 'old', unit: 'text', n: '2' })
  db.collection('orders', model).update('o', it => ({ ...it, unit: 'pieces' }))
  assertStored('o', { state: 'old', unit: 'pieces', n: 2 })
})

test('a moved object gets the values of the model where the schema needs them', t => {
  const { db, stored, assertStored } = prepare(t, {
    properties: { b: { properties: { n: { type: 'integer' } } } },
  })
  const Count = z.object({ n: z.coerce.number() })
  stored.put('o', { a: { n: '2' }, b: { n: 1 } })
  db.collection('orders', z.object({ a: Count, b: Count })).update('o', it => void (it.b = it.a))
  assertStored('o', { a: { n: '2' }, b: { n: 2 } })
})

test('a model without conversions parses no more often than without stored values', t => {
  const { db, stored } = prepare(t)
  const parses = n => {
    let count = 0
    stored.put('o', { n, m: 1 })
    const model = { parse: it => (count++, { ...it }) }
    db.collection('orders', model).update('o', it => void it.m++)
    return count
  }
  assert.equal(parses(new Float(1)), parses(1))
})

test('a float is not kept where the schema needs an integer', t => {
  const member = (unit, type) => ({ properties: { unit: { const: unit }, n: { type } } })
  const schema = { anyOf: [member('kg', 'number'), member('pieces', 'integer')] }
  const { stored, assertStored } = prepare(t, schema)
  stored.put('o', { unit: 'kg', n: new Float(12) })
  stored.update('o', it => ({ ...it, unit: 'pieces' }))
  assertStored('o', { unit: 'pieces', n: 12 })
})

test('copies that exchange their plain values are refused', t => {
  const { db, stored, assertStored } = prepare(t)
  const number = z.string().transform(text => `****${text.slice(-4)}`)
  const model = z.object({ cards: z.array(z.object({ isDefault: z.boolean(), number })) })
  const cards = [
    { isDefault: true, number: '11112222' },
    { isDefault: false, number: '33334444' },
  ]
  stored.put('o', { cards })
  const flip = it => ({ cards: it.cards.map(card => ({ ...card, isDefault: !card.isDefault })) })
  assert.throws(() => db.collection(stored.name, model).update('o', flip), /in place/)
  assertStored('o', { cards })
})
