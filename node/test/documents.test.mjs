// Document values in JavaScript: every type is stored unchanged, and unsupported values are refused with advice.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import v8 from 'node:v8'
import vm from 'node:vm'
import { open, Timestamp } from 'blockdb'
import * as blockdb from 'blockdb/sync'
import { database, folder } from './support/after.mjs'

async function things(t) {
  const db = await database(t, blockdb, { durability: 'none' })
  return db.createCollection('things', { sealIntervalMs: 0 })
}

test('every type of value comes back as it went in', async t => {
  const on = await things(t)
  const document = {
    text: 'ö\u0000"𝄞',
    empty: '',
    long: 'é'.repeat(300),
    null: null,
    yes: true,
    no: false,
    numbers: [
      0,
      -1,
      23,
      24,
      255,
      256,
      65_535,
      65_536,
      2 ** 32,
      -(2 ** 32),
      -(2 ** 32) - 1,
      2 ** 53 - 1,
    ],
    floats: [
      0.1,
      1.5,
      1e300,
      5e-324,
      2 ** -24,
      2 ** -14,
      65_504,
      1e20,
      3.4e38,
      1.1754943508222875e-38,
    ],
    bigs: [2n ** 53n, 2n ** 63n - 1n, -(2n ** 63n), -(2n ** 53n)],
    bytes: Buffer.from([0, 255]),
    time: new Timestamp(-1, 7),
    old: Timestamp.fromMicros(-62_167_219_200_000_000n),
    nested: { a: [{}, [], [[1]]], ключ: 1, __proto_: 1 },
    'b.c': 1,
    'Ã©': 'Ã©',
    é: 'é',
  }
  const { key } = on.insert(document)
  assert.deepStrictEqual(on.get(key).document, document)
})

test('-0 is stored as the integer 0', async t => {
  const on = await things(t)
  on.setSchema({ properties: { cents: { type: 'integer' } } })
  const fee = 0
  assert.ok(Object.is(on.insert({ cents: -fee }).document.cents, 0))
  assert.equal(on.count({ cents: Math.round(-0.3) }), 1)
})

/** Returns a seeded random function. `f(to)` gives an integer in [0, to), and `f(from, to)` one in [from, to). */
function numbers(seed) {
  let state = seed
  // A 32-bit xorshift generator (Marsaglia 2003).
  const next = () => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    return state >>> 0
  }
  return (from, to) => {
    const [least, bound] = to === undefined ? [0, from] : [from, to]
    const fraction = (next() * 2 ** 21 + (next() >>> 11)) / 2 ** 53
    return least + Math.floor(fraction * (bound - least))
  }
}

test('random numbers, texts and nestings come back as they went in', async t => {
  const on = await things(t)
  const seed = Number(process.env.BLOCKDB_SEED ?? Date.now() % 2 ** 31) || 1
  t.diagnostic(`to repeat it, set BLOCKDB_SEED=${seed}`)
  const randomInt = numbers(seed)
  const kinds = [
    () => randomInt(-(2 ** 46), 2 ** 46),
    () =>
      BigInt.asIntN(64, BigInt(randomInt(2 ** 47)) * 0x1_0000_0001n * BigInt(randomInt(2 ** 30))),
    () => new Float64Array(Uint32Array.from([randomInt(2 ** 32), randomInt(2 ** 32)]).buffer)[0],
    () => new Float32Array(Uint32Array.from([randomInt(2 ** 32)]).buffer)[0],
    () => (randomInt(2048) / 1024) * 2 ** randomInt(-25, 17),
    () =>
      String.fromCodePoint(...Array.from({ length: randomInt(60) }, () => randomInt(0xd800) || 1)),
    () => Array.from({ length: randomInt(40) }, () => 'ab"\\\n\0é'[randomInt(7)]).join(''),
    () => 'x'.repeat(randomInt(70_000)),
    () => Timestamp.fromMicros(randomInt(-(2 ** 46), 2 ** 46)),
    () => Array.from({ length: randomInt(300) }, () => randomInt(300)),
    () =>
      Object.fromEntries(
        Array.from({ length: randomInt(40) }, () => [
          `${randomInt(2 ** 30)}`.slice(randomInt(6)),
          1,
        ]),
      ),
  ]
  // An integer that a `number` can hold exactly is returned as a `number`.
  const usual = value =>
    typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value
  for (let round = 0; round < 300; round++) {
    const values = kinds
      .map(kind => usual(kind()))
      .filter(value => typeof value !== 'number' || Number.isFinite(value))
    const { key, document } = on.insert({ values })
    assert.deepStrictEqual(document, { values })
    assert.deepStrictEqual(on.get(key).document, { values })
  }
})

test('texts of each length and width come back from a page of records', async t => {
  const on = await things(t)
  const characters = ['', 'a', 'é', '€', '\ufeff', '😀', 'a😀é']
  // Its names are too long for a shape, so the texts before it are taken back and written again.
  const withoutShape = Object.fromEntries([...'abcdefghijk'].map(it => [it.repeat(200), it]))
  const documents = Array.from({ length: 260 }, (_, n) => ({
    texts: characters.map(character => character.repeat(n)),
    ...(n % 7 === 0 && { withoutShape }),
    one: characters[n % characters.length],
  }))
  const keyOf = n => `${1000 + n}${characters[n % characters.length].repeat(n % 5)}`
  const items = documents.map((document, n) => [keyOf(n), document])
  on.insertMany(items)
  assert.deepStrictEqual(
    Array.from(on.scan(), ({ key, document }) => [key, document]),
    items,
  )
})

test('a text that a program keeps does not keep its page in memory', async t => {
  const on = await things(t)
  const texts = Array.from({ length: 10 }, (_, n) => `${n}`.repeat(200))
  on.insertMany(Array.from({ length: 100 }, () => ({ texts })))
  v8.setFlagsFromString('--expose-gc')
  const collect = vm.runInNewContext('gc')
  const heapBytes = () => (collect(), process.memoryUsage().heapUsed)
  const before = heapBytes()
  const kept = Array.from({ length: 50 }, () => on.scan().all()[50].document.texts[0])
  // The pages have 10 MB.
  assert.ok(heapBytes() - before < 2_000_000)
  assert.deepEqual(new Set(kept), new Set([texts[0]]))
})

test('documents of a thousand shapes and more come back as they went in', async t => {
  const on = await things(t)
  const documents = Array.from({ length: 3000 }, (_, n) => ({
    [`field ${n}`]: 'ö',
    same: [{ [n % 1500]: `text ${n}`, b: {} }, { a: n }],
    text: 'é'.repeat(n % 20),
  }))
  on.insertMany(documents.map((document, n) => [`${10_000 + n}`, document]))
  for (let turn = 0; turn < 2; turn++) {
    assert.deepStrictEqual(
      on
        .scan()
        .all()
        .map(record => record.document),
      documents,
    )
  }
})

test('documents come back where no code may be made from strings', async t => {
  const path = await folder(t)
  const script = `
    import assert from 'node:assert/strict'
    import { open } from 'blockdb/sync'
    assert.throws(() => new Function(''))
    const db = open(process.argv[1])
    const document = JSON.parse('{"a": 1, "b": {"c": "text", "__proto__": 2}}')
    assert.deepStrictEqual(db.createCollection('things').insert(document).document, document)
    db.close()`
  const flags = ['--disallow-code-generation-from-strings', '--input-type=module']
  const args = [...flags, '--eval', script, join(path, 'data')]
  await promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname })
})

test('fields that are undefined are left out, but never of a filter', async t => {
  const on = await things(t)
  assert.deepEqual(on.insert({ a: 1, b: undefined }).document, { a: 1 })
  assert.throws(() => on.find({ user: undefined }).all(), {
    code: 'invalid_argument',
    message: /user.*match more/,
  })
})

test('a value that documents cannot contain is refused with advice that names the field', async t => {
  const on = await things(t)
  const half = '\ud800'
  const circle = {}
  circle.self = circle
  for (const [value, advice] of [
    [new Map(), 'field a.0.b: a Map is not a document value; write Object.fromEntries(map)'],
    [new Set(), 'field a.0.b: a Set is not a document value; write [...set]'],
    [() => {}, 'field a.0.b: a function is not a document value; leave it out'],
    [Symbol('s'), 'field a.0.b: a symbol is not a document value; leave it out'],
    [NaN, 'field a.0.b: NaN is not a number that a document can hold'],
    [[undefined], 'field a.0.b.0: undefined cannot stand in an array; write null'],
    [2n ** 63n, 'field a.0.b: an integer beyond 64 bits signed; write it as a string'],
    [new Date(NaN), 'field a.0.b: the date is invalid'],
    [new Date(1e15), 'field a.0.b: the date is outside the years 0 to 9999'],
    [
      /x/,
      'field a.0.b: a RegExp is not a document value; write it as a string, a number or an object',
    ],
    [
      new URL('http://x'),
      'field a.0.b: a URL is not a document value; write it as a string, a number or an object',
    ],
    [half, 'field a.0.b: the text has half of a surrogate pair, which is not a character'],
    [{ $binary: '' }, 'field a.0.b.$binary: the name is reserved; use a Buffer or a Date'],
  ]) {
    assert.throws(() => on.insert({ a: [{ b: value }] }), {
      code: 'invalid_argument',
      detail: advice,
    })
  }
  assert.throws(() => on.insert(circle), {
    code: 'too_large',
    message: /nesting of a document is limited to 100/,
  })
  assert.throws(() => on.insert({ a: 'x'.repeat((16 << 20) + 1) }), {
    code: 'too_large',
    message: /size of a document/,
  })
  for (const value of [null, undefined, 1, 'text', [], new Date(), Buffer.from('x'), new Map()]) {
    assert.throws(() => on.insert(value), { code: 'invalid_argument' })
  }
  assert.throws(() => on.insert({}, { kee: 'a' }), {
    code: 'invalid_argument',
    message: /no option "kee"; options are key/,
  })
  const db = await database(t, blockdb)
  const operations = [
    { op: 'get', collection: 'things', key: 'a' },
    { op: 'insert', collection: 'things', document: { a: NaN } },
  ]
  assert.throws(() => db.run(operations), { message: /operation 1: field a: NaN/ })
  assert.equal(on.count(), 0)
})

test('objects of classes and of other realms are documents, too', async t => {
  const on = await things(t)
  class Event {
    constructor() {
      this.user = 'u1'
    }
    get name() {
      return 'not a field'
    }
  }
  assert.deepEqual(on.insert(new Event()).document, { user: 'u1' })
  const foreign = vm.runInNewContext('({ at: new Date(5), list: [1], bytes: new Uint8Array([7]) })')
  assert.deepEqual(on.insert(foreign).document, {
    at: new Timestamp(5),
    list: [1],
    bytes: Buffer.from([7]),
  })
  const hostile = JSON.parse('{"__proto__": {"admin": true}}')
  const { document } = on.insert(hostile)
  assert.equal(document.admin, undefined)
  assert.deepEqual(Object.keys(document), ['__proto__'])
})

test('a timestamp is a date that knows its microseconds', () => {
  const time = Timestamp.fromMicros(1_795_496_400_250_007)
  assert.equal(time.micros, 1_795_496_400_250_007)
  assert.equal(time.getTime(), 1_795_496_400_250)
  assert.equal(time.toISOString(), '2026-11-24T05:00:00.250007Z')
  assert.equal(JSON.stringify({ time }), '{"time":"2026-11-24T05:00:00.250007Z"}')
  assert.equal(Timestamp.fromMicros(-1).toISOString(), '1969-12-31T23:59:59.999999Z')
  assert.ok(time instanceof Date)
})

test('a query that was not read is not written as an empty object', async t => {
  for (const db of [await database(t, { open }), await database(t, blockdb)]) {
    assert.throws(() => JSON.stringify(db.collection('things').find({})), /its all\(\)/)
  }
})
