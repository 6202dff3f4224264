// Differences of a collection with a model.

import assert from 'node:assert/strict'
import test from 'node:test'
import * as blockdb from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'
import { after } from './support/after.mjs'
import { picker } from './support/random.mjs'

const Line = z.object({ n: z.number() })
const User = z.object({
  name: z.string(),
  'a.b\\': Line.optional(),
  lines: z.array(Line).optional(),
  byName: z.record(z.string(), Line).optional(),
  pay: z
    .discriminatedUnion('kind', [
      z.object({ kind: z.literal('card') }),
      z.object({ kind: z.literal('gift'), code: z.string() }),
    ])
    .optional(),
})
/** A model whose fields are only known from its results. */
const Opaque = { parse: value => User.parse(value) }

async function users(t, module) {
  const db = await module.open(':memory:')
  after(t, () => db.close())
  return [db, await db.createCollection('users', { revisions: true })]
}

const valuesOf = change => change.fields.map(({ field, before, after }) => [field, before, after])

for (const [name, module] of Object.entries({ blockdb, 'blockdb/sync': sync })) {
  test(`a diff equals that of the documents that the model shows (${name})`, async t => {
    const [db, stored] = await users(t, module)
    const shown = await db.createCollection('shown', User, { revisions: true })
    const pick = picker(7)
    const secret = () => pick(undefined, 'secret 1', { deep: ['secret 2'] })
    const line = () => ({ n: pick(1, 2), hash: secret() })
    for (let round = 0; round < 40; round++) {
      const document = {
        name: pick('Ada', 'Bo'),
        hash: secret(),
        'a.b\\': pick(undefined, line()),
        lines: pick(undefined, [line()], [line(), line()]),
        byName: pick(undefined, { x: line() }, { $y: line() }),
        pay: pick(undefined, { kind: 'card', code: 'secret' }, { kind: 'gift', code: 'open' }),
      }
      const key = pick('a', 'b')
      await stored.put(key, document)
      await shown.put(key, document)
      for (const model of [User, Opaque]) {
        const handle = db.collection('users', model)
        assert.deepEqual(
          valuesOf(await handle.diffRevisions(key)),
          valuesOf(await shown.diffRevisions(key)),
        )
        assert.deepEqual((await handle.diff()).map(valuesOf), (await shown.diff()).map(valuesOf))
      }
    }
  })
}

test('a diff hides fields of a revision that the model refuses', async t => {
  const [db, stored] = await users(t, sync)
  stored.put('a', { hash: 'secret', lines: [{ n: 1, hash: 'secret' }] })
  stored.put('a', { name: 'Ada' })
  assert.deepEqual(valuesOf(db.collection('users', User).diffRevisions('a')), [
    ['lines', [{ n: 1 }], undefined],
    ['name', undefined, 'Ada'],
  ])
  const change = db.collection('users', Opaque).diffRevisions('a')
  assert.equal(change.revision, 2)
  assert.throws(() => change.fields, /without a model/)
  assert.match(JSON.stringify(stored.diffRevisions('a')), /secret/)
})

test('a diff has the masks of a model, its open fields and erasures', async t => {
  const [db, stored] = await users(t, sync)
  const Masked = z.looseObject({ card: z.string().transform(text => `*${text.slice(-1)}`) })
  stored.put('a', { card: '41', n: 1 })
  stored.put('a', { card: '42', n: 2 })
  const masked = db.collection('users', Masked)
  assert.deepEqual(valuesOf(masked.diffRevisions('a')), [
    ['card', '*1', '*2'],
    ['n', 1, 2],
  ])
  stored.erase('a', { reason: 'request', revision: 1 })
  assert.deepEqual(valuesOf(masked.diffRevisions('a'))[0], ['card', undefined, '*2'])
  assert.equal(masked.diff().length, stored.diff().length)
})

const Card = z.string().transform(text => `****${text.slice(-4)}`)

test('a diff has a change of a visible field whose values look the same', async t => {
  const [db, stored] = await users(t, sync)
  const model = z.object({
    card: Card,
    state: z.enum(['unknown']).catch('unknown'),
    tags: z.array(z.enum(['a'])).catch([]),
    cards: z.array(z.object({ card: Card })),
    same: z.array(z.object({ card: Card })),
  })
  for (const n of [1, 2]) {
    const card = `${n}1111`
    const same = [{ card: '31111', hash: n }]
    stored.put('a', { card, state: `s${n}`, tags: [`t${n}`], cards: [{ card }], same, hash: n })
  }
  assert.deepEqual(valuesOf(db.collection('users', model).diffRevisions('a')), [
    ['card', '****1111', '****1111'],
    ['cards', [{ card: '****1111' }], [{ card: '****1111' }]],
    ['state', 'unknown', 'unknown'],
    ['tags', [], []],
  ])
})

const MASK = '**********'
const Login = z.object({ password: z.string(), n: z.int() })
const login = { password: 'secret', n: 1 }
const maskedLogin = { password: MASK, n: MASK }

/** The type of an item, its stored value in a refused revision, and the value in a diff. */
const REFUSED = {
  'a plain text': [z.string().min(9), 'open', 'open'],
  'a transform': [Card.optional(), 'secret', MASK],
  'a plain number': [z.int().min(9), 4, 4],
  'a transform of a number': [z.int().transform(n => n % 100), 4111, MASK],
  'a transform of a large integer': [Card, 2n ** 60n, MASK],
  'an overwrite': [z.string().overwrite(() => '*'), 'secret', MASK],
  'a member of a union': [z.union([z.int(), z.lazy(() => Card)]), 'secret', MASK],
  'a transform of an object': [Login.transform(({ n }) => ({ n })), login, maskedLogin],
  'a preprocess of an object': [z.preprocess(it => it, Login), login, maskedLogin],
  'a text in the place of a list': [z.array(Card), 'secret', MASK],
  'an object in the place of a list': [z.array(Line), login, {}],
  'a list in the place of an object': [Line, [login], [{}]],
  'an object in the place of a template': [z.templateLiteral(['a']), login, {}],
  'a longer tuple': [z.tuple([Line]), [login, login], [{ n: 1 }, {}]],
  'an intersection': [Line.and(z.object({ a: Card })), { ...login, a: 'x' }, { n: 1, a: MASK }],
  'no member of a union': [User.shape.pay, { kind: 'old', code: 'secret' }, { kind: 'old' }],
  'a named member of a union': [
    User.shape.pay,
    { kind: 'gift', code: 5 },
    { kind: 'gift', code: 5 },
  ],
  'an unknown value': [z.unknown(), login, login],
}

for (const [name, [type, value, expected]] of Object.entries(REFUSED)) {
  test(`a diff of a refused revision with ${name}`, async t => {
    const [db, stored] = await users(t, sync)
    stored.put('a', { items: [value] })
    const model = z.object({ required: z.int(), items: z.array(type) })
    assert.deepEqual(valuesOf(db.collection('users', model).diffRevisions('a')), [
      ['items', undefined, [expected]],
    ])
  })
}
