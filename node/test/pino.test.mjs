// `blockdb/pino` with the real pino: awkward values, programs that end or are killed, and servers that fail.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import * as blockdb from 'blockdb'
import transport, { durable } from 'blockdb/pino'
import pino from 'pino'
import { after, folder } from './support/after.mjs'
import { run, serve } from './support/server.mjs'
import { letTimePass, TIMEOUT_MS, waitUntil } from './support/waiting.mjs'

const range = count => Array.from({ length: count }, (_, index) => index)
const documents = async db => (await db.collection('logs').scan().all()).map(it => it.document)

async function storedIn(data) {
  const db = await blockdb.open(data)
  return documents(db).finally(() => db.close())
}

/** Creates a folder in which the packages are installed. */
async function project(t) {
  const cwd = await folder(t)
  await mkdir(join(cwd, 'node_modules'))
  for (const [name, path] of Object.entries({ blockdb: '..', pino: '../node_modules/pino' })) {
    await symlink(fileURLToPath(new URL(path, import.meta.url)), join(cwd, 'node_modules', name))
  }
  return cwd
}

/** Runs a program in a project. Returns its standard error. */
async function execute(cwd, program, name = 'start.mjs') {
  await writeFile(join(cwd, name), program)
  return new Promise(resolve => {
    const options = { cwd, timeout: TIMEOUT_MS }
    execFile(process.execPath, [name], options, (_error, _stdout, stderr) => resolve(stderr))
  })
}

/** Passes a stream of the transport to `write`, and returns the stored documents. */
async function through(t, write, prepare) {
  const data = join(await folder(t), 'data')
  await prepare?.(data)
  const stream = transport({ db: data })
  write(stream)
  await once(stream.end(), 'close')
  return storedIn(data)
}

/** Passes connections on to a server. It can refuse them, or lose one answer. */
async function relayTo(t, url) {
  const sockets = []
  const relay = { isAway: false, cut: () => sockets.forEach(it => it.destroy()) }
  const listener = createServer(client => {
    if (relay.isAway) return client.destroy()
    const server = connect(new URL(url).port, '127.0.0.1')
    for (const socket of [client, server]) sockets.push(socket.on('error', () => socket.destroy()))
    client.pipe(server)
    server.on('data', async data => {
      server.pause()
      if (await relay.losesAnswer?.()) {
        relay.losesAnswer = undefined
        relay.cut()
      }
      client.write(data)
      server.resume()
    })
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  after(t, () => (listener.close(), relay.cut()))
  return Object.assign(relay, { url: `http://127.0.0.1:${listener.address().port}` })
}

test('the examples of the guide run as printed', async t => {
  const text = await readFile(new URL('../../docs/guides/logging.md', import.meta.url), 'utf8')
  const cwd = await project(t)
  for (const [, program] of text.matchAll(/^```js\n(.*?)^```/gms)) {
    assert.equal(await execute(cwd, program), '')
  }
  const [first, second] = await storedIn(join(cwd, 'data'))
  assert.deepEqual([first.payment, second.msg], ['1180591620717411303424', 'order o-1 is paid'])
  const days = run(join(cwd, 'data'), 'aggregate', 'logs', '--per', 'day', '--time', 'time')
  assert.ok(days.includes(first.time.toISOString().slice(0, 10)), days)
})

test('no value makes a line disappear', async t => {
  const cycle = { n: 1 }
  cycle.self = cycle
  const lines = await through(t, stream => {
    const log = pino({ base: null }, stream)
    log.info({ a: 2n ** 63n - 1n, b: 2n ** 63n, c: [-(2n ** 63n)], d: 1e300, e: NaN, f: 0.1 })
    log.info({ $timestamp: { $binary: 1 }, text: '\ud800"😀\\', inner: { '\udfff': 1 }, cycle })
    log.child({ user: 'ada' }).warn({ level: 'gold', time: 'noon', user: 'bo', dropped: 1 }, 'hi')
    stream.write('not JSON\n[1]\n\n { "time": "soon" , "n": [ 1e999, {} ], "__proto__": 1 }\r\n')
    stream.write(`{"deep":${'['.repeat(9000)}"]"${']'.repeat(9000)},"after":1}\n{"cut`)
  })
  assert.ok(lines.every(({ time }) => Math.abs(time - Date.now()) < 600_000))
  const [numbers, names, twice, text, array, odd, deep, cut] = lines.map(({ time, ...it }) => it)
  const exact = { a: 2n ** 63n - 1n, b: '9223372036854775808', c: [-(2n ** 63n)] }
  assert.deepEqual(numbers, { level: 30, ...exact, d: 1e300, e: null, f: 0.1 })
  assert.deepEqual(names, {
    level: 30,
    _$timestamp: { _$binary: 1 },
    text: '\\ud800"😀\\',
    inner: { '\\udfff': 1 },
    cycle: { n: 1, self: '[Circular]' },
  })
  const renamed = { _level: 'gold', _time: 'noon', _user: 'ada', _dropped: 1 }
  assert.deepEqual(twice, { level: 40, user: 'bo', msg: 'hi', ...renamed })
  assert.deepEqual([text, array, cut], [{ msg: 'not JSON' }, { msg: '[1]' }, { msg: '{"cut' }])
  assert.deepEqual(odd, { _time: 'soon', n: ['1e999', {}], ['__proto__']: 1 })
  assert.deepEqual(deep.deep.flat(49), [`${'['.repeat(8950)}"]"${']'.repeat(8950)}`])
  assert.equal(deep.after, 1)
})

test('each form of time becomes a timestamp', async t => {
  const times = [1769860800123, 1769860800, '2026-01-31T13:00:00.123456789+01:00']
  const write = stream => times.forEach(time => stream.write(`${JSON.stringify({ time })}\n`))
  assert.deepEqual(
    (await through(t, write)).map(({ time }) => time.toISOString()),
    ['123000', '000000', '123456'].map(fraction => `2026-01-31T12:00:00.${fraction}Z`),
  )
})

test('an oversized line keeps its small fields', async t => {
  const fields = Object.fromEntries(range(20_000).map(n => [`f${n}`, 'x'.repeat(300)]))
  const fillers = ['€'.repeat(6e6), Array(300_000).fill(0), fields, { ['x'.repeat(5e6)]: 1 }]
  const lines = await through(t, stream => {
    for (const filler of fillers) pino(stream).info({ filler, order: { id: 'o-1' } }, 'hi')
  })
  assert.deepEqual(
    lines.map(it => [it.order, it.msg, it.level, it.truncated, it.time instanceof Date]),
    fillers.map(() => [{ id: 'o-1' }, 'hi', 30, true, true]),
  )
})

test('refused lines are kept as text, and do not affect others', async t => {
  const write = stream => {
    const values = range(150).flatMap(n => [n, `text ${n}`, n])
    stream.write(values.map(n => `${JSON.stringify({ n })}\n`).join(''))
  }
  const lines = await through(t, write, async data => {
    const db = await blockdb.open(data)
    const schema = { properties: { n: { type: 'integer' } } }
    const logs = await db.createCollection('logs', { schema })
    await logs.createIndex('by_n', 'n', { unique: true, sparse: true })
    await db.close()
  })
  assert.deepEqual(
    lines.flatMap(it => it.n ?? []),
    range(150),
  )
  const refused = lines.flatMap(it => it.refused?.line ?? [])
  assert.equal(refused.length, 300)
  assert.equal(JSON.parse(refused.at(-2)).n, 'text 149')
})

test('a line that a transaction logs stays after its rollback', async t => {
  const cwd = await project(t)
  const program = `import { durable } from 'blockdb/pino'
    import pino from 'pino'
    const log = pino(durable({ db: 'data' }))
    for (const name of ['blockdb', 'blockdb/sync']) {
      const db = await (await import(name)).open('data', { shared: true })
      try {
        await db.transaction(() => { log.info(name); throw new RangeError() })
      } catch (error) {
        if (!(error instanceof RangeError)) throw error
      }
      await db.close()
    }`
  assert.equal(await execute(cwd, program), '')
  const messages = (await storedIn(join(cwd, 'data'))).map(line => line.msg)
  assert.deepEqual(messages, ['blockdb', 'blockdb/sync'])
})

test('processes that share a folder keep their last lines, however they end', async t => {
  const target = `{ target: 'blockdb/pino', options: { db: 'data' } }`
  const single = `{ transport: ${target} }`
  const waiting = `require('blockdb/pino').durable({ db: 'data' })`
  const file = `{ target: 'pino/file', options: { destination: 'file.log' } }`
  const kill = `process.kill(process.pid, 'SIGKILL')`
  const fail = `() => { log.info({ end, n: 200 }); throw new Error() }`
  const ends = {
    exit: [single, 'process.exit(3)'],
    // A pending flush of pino does not keep the process alive.
    exception: [single, `setInterval(() => {}, 1000); log.flush(() => setImmediate(${fail}))`],
    targets: [`{ transport: { targets: [${target}, ${file}] } }`, 'process.exit()'],
    flush: [single, `log.flush(() => ${kill})`],
    durable: [waiting, kill],
    late: [waiting, `process.on('exit', () => log.info({ end, n: 200 }))`],
  }
  const cwd = await project(t)
  const running = Object.entries(ends).map(([end, [options, last]]) => {
    const program = `const [end, log] = ['${end}', require('pino')(${options})]
      for (let n = 0; n < 200; n++) log.info({ end, n })
      ${last}`
    return execute(cwd, program, `${end}.cjs`)
  })
  const printed = (await Promise.all(running)).join('')
  const lines = await storedIn(join(cwd, 'data'))
  for (const end in ends) {
    const numbers = lines.filter(it => it.end === end).map(it => it.n)
    assert.deepEqual(
      numbers,
      range(['exception', 'late'].includes(end) ? 201 : 200),
      `${end}: ${printed}`,
    )
  }
})

test('a flush ends although lines keep coming, and a small buffer drops none', async t => {
  const data = join(await folder(t), 'data')
  const stream = transport({ db: data, bufferMb: 0.01 })
  const log = pino(stream)
  let [count, isFlushed] = [0, false]
  while (count < 500) log.info({ n: count++ })
  log.flush(() => (isFlushed = true))
  while (!isFlushed) {
    log.info({ n: count++ })
    // This is the pace of the program that logs.
    await letTimePass(1)
  }
  await once(stream.end(), 'close')
  assert.deepEqual(
    (await storedIn(data)).map(it => it.n),
    range(count),
  )
})

test('lines wait for a server, dropped ones are reported, and none is doubled', async t => {
  const { url, stop } = await serve(join(await folder(t), 'data'))
  after(t, stop)
  const [db, relay] = [await blockdb.connect(url), await relayTo(t, url)]
  after(t, () => db.close())
  const logs = await db.createCollection('logs')
  const stream = transport({ db: relay.url, bufferMb: 0.01 })
  const log = pino(stream)

  relay.isAway = true
  for (const n of range(500)) log.info({ n })
  await stream.flush()
  relay.isAway = false
  await waitUntil('the dropped lines are reported', () => logs.count({ name: 'blockdb' }))
  await waitUntil('the kept lines are stored', () => logs.count({ n: 1 }))
  await stream.flush()

  relay.losesAnswer = () => logs.count({ n: 500 })
  log.info({ n: 500 })
  await once(stream.end(), 'close')
  assert.equal(relay.losesAnswer, undefined)

  const lines = await documents(db)
  const [{ dropped }, ...others] = lines.filter(it => it.name === 'blockdb')
  assert.ok(dropped.lines > 400 && dropped.since <= dropped.until && others.length === 0)
  assert.deepEqual(
    lines.flatMap(it => it.n ?? []),
    [...range(500 - dropped.lines), 500],
  )
})

test('a refused token is reported, and the unsent lines are printed at the end', async t => {
  const cwd = await project(t)
  const [data, certs] = [join(cwd, 'data'), join(cwd, 'certs')]
  run(data, 'certs', certs)
  const { url, stop } = await serve(data, certs)
  after(t, stop)
  const options = { db: url, token: run(data, 'token', 'create', 'app', '--role', 'reader') }
  const transport = { target: 'blockdb/pino', options: { ...options, ca: 'certs/ca.crt' } }
  const destinations = [
    JSON.stringify({ transport }),
    `require('blockdb/pino').durable(${JSON.stringify(transport.options)})`,
  ]
  // The lines do not fit into a pipe, and the use of `process.stderr` makes this pipe non-blocking.
  const programOf = destination => `process.stderr.write('')
    const log = require('pino')(${destination})
    for (let n = 0; n < 2000; n++) log.info({ n }, 'x'.repeat(100))`
  const outputs = destinations.map((it, index) => execute(cwd, programOf(it), `start${index}.cjs`))
  for (const printed of await Promise.all(outputs)) {
    assert.match(printed, /^blockdb\/pino: .*permission_denied/m)
    assert.match(printed, /these 2000 lines may not be stored:\n/)
    const lines = printed.split('\n').filter(line => line.startsWith('{'))
    assert.deepEqual(
      lines.map(line => JSON.parse(line).n),
      range(2000),
    )
  }
})

test('a repeated write keeps a line that a unique index refuses, also without read', async t => {
  const cwd = await folder(t)
  const [data, certs] = [join(cwd, 'data'), join(cwd, 'certs')]
  run(data, 'certs', certs)
  const db = await blockdb.open(data)
  const logs = await db.createCollection('logs')
  await logs.createIndex('by_n', 'n', { unique: true, sparse: true })
  await logs.insert({ n: 1 })
  await db.close()
  run(data, 'role', 'set', 'appender', 'write@logs')
  const token = run(data, 'token', 'create', 'app', '--role', 'appender').trim()
  const { url, stop } = await serve(data, certs)
  after(t, stop)
  // The first attempt fails, so the write is a repeated one.
  const file = join(cwd, 'app.token')
  await writeFile(file, [...token].reverse().join(''))
  const stream = transport({ db: url, token: file, ca: join(certs, 'ca.crt') })
  stream.write('{"n":1}\n')
  await stream.flush()
  await writeFile(file, token)
  await once(stream.end(), 'close')
  await stop()
  assert.equal((await storedIn(data)).filter(it => it.refused).length, 1)
})

test('a wrong option is refused at once', () => {
  for (const create of [transport, durable]) {
    assert.throws(() => create({}), /db must be a folder/)
    assert.throws(() => create({ db: 'localhost:7420' }), /write http:\/\/localhost:7420/)
    assert.throws(() => create({ db: 'data', bufferMb: '1' }), /bufferMb must be a number/)
    assert.throws(() => create({ db: 'data', url: '' }), /no option url/)
  }
})

test('a logger and its program use one folder with options other than the defaults', async t => {
  const [data, options] = [join(await folder(t), 'data'), { memoryMb: 64, durability: 'none' }]
  const stream = transport({ db: data, ...options })
  pino(stream).info('start')
  await stream.flush()
  const db = await blockdb.open(data, { shared: true, ...options })
  assert.equal((await documents(db))[0].msg, 'start')
  await db.close()
  await once(stream.end(), 'close')
  assert.throws(() => transport({ db: 'http://127.0.0.1:1', memoryMb: 64 }), /options of a folder/)
})
