// Makes the calls of `clients.py` from Node. `client.py` describes the input and the output. The argument is the folder
// in which the packages are installed.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

const COLLECTIONS = ['stored', 'written']

const load = createRequire(join(process.argv[2], 'package.json'))
// A package in its source tree has no version.
const versionOf = name => load(`${name}/package.json`).version ?? 'from source'

/**
 * @typedef {{ system: string, place: string, field: string, found: number }} Setup
 * @typedef {Record<string, (argument: any) => unknown>} Calls The functions of one client, by the name of the work.
 * @typedef {{ version: string, client: (collection: string) => Promise<Calls>, close: () => unknown }} System
 */

/** @type {(setup: Setup) => Promise<System>} */
async function openBlockdb({ system, place, field, found }) {
  const { open, connect } = load(system === 'sync' ? 'blockdb/sync' : 'blockdb')
  const db = await (system === 'server' ? connect(place) : open(place))
  for (const name of COLLECTIONS) {
    await (await db.createCollection(name)).createIndex('by_field', field)
  }
  const then = system === 'sync' ? (value, act) => act(value) : (value, act) => value.then(act)
  const documentOf = record => record.document
  const documentsOf = records => records.map(documentOf)

  async function client(name) {
    const records = db.collection(name)
    return {
      batch: items => records.insertMany(items, { batch: items.length }),
      insert: ([[key, document]]) => records.insert(document, { key }),
      get: key => then(records.get(key), documentOf),
      find: value => then(records.find({ [field]: value }, { limit: found }).all(), documentsOf),
      count: () => records.count(),
      analyze: () => null,
    }
  }
  return { version: `BlockDB ${versionOf('blockdb')}`, client, close: () => db.close() }
}

/** @type {(setup: Setup) => Promise<System>} */
async function openSqlite({ place, field, found }) {
  const db = load('better-sqlite3')(place)
  const indexed = `json_extract(document, '$.${field}')`
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    PRAGMA cache_size = -262144; PRAGMA mmap_size = 1073741824`)
  for (const name of COLLECTIONS) {
    db.exec(`CREATE TABLE ${name} (key TEXT PRIMARY KEY, document TEXT NOT NULL);
      CREATE INDEX ${name}_by_field ON ${name} (${indexed})`)
  }

  async function client(name) {
    const insert = db.prepare(`INSERT INTO ${name} VALUES (?, ?)`)
    const select = condition =>
      db.prepare(`SELECT document FROM ${name} WHERE ${condition}`).pluck()
    const [get, find] = [select('key = ?'), select(`${indexed} = ? LIMIT ${found}`)]
    const write = items => {
      for (const [key, document] of items) insert.run(key, JSON.stringify(document))
    }
    return {
      batch: db.transaction(write),
      insert: write,
      get: key => JSON.parse(get.get(key)),
      find: value => find.all(value).map(text => JSON.parse(text)),
      count: () => db.prepare(`SELECT count(*) FROM ${name}`).pluck().get(),
      analyze: () => db.prepare('ANALYZE').run(),
    }
  }
  const sqlite = db.prepare('SELECT sqlite_version()').pluck().get()
  const version = `better-sqlite3 ${versionOf('better-sqlite3')}, SQLite ${sqlite}`
  return { version, client, close: () => db.close() }
}

/** @type {(setup: Setup) => Promise<System>} */
async function openPostgres({ place, field, found }) {
  const { Client } = load('pg')
  const indexed = `(document ->> '${field}')`
  const connections = []

  async function connect() {
    // With a limit, the planner can prefer a scan to the index that is to be measured.
    const db = new Client({ connectionString: place, options: '-c enable_seqscan=off' })
    connections.push(db)
    await db.connect()
    return db
  }

  const owner = await connect()
  for (const name of COLLECTIONS) {
    await owner.query(`CREATE TABLE ${name} (key text PRIMARY KEY, document jsonb NOT NULL);
      CREATE INDEX ON ${name} (${indexed})`)
  }

  async function client(name) {
    const db = await connect()
    // A statement with a name is prepared once.
    const prepared = (name, text) => values => db.query({ name, text, values, rowMode: 'array' })
    const elements = 'SELECT item ->> 0, item -> 1 FROM jsonb_array_elements($1) item'
    const batch = prepared('batch', `INSERT INTO ${name} ${elements}`)
    const insert = prepared('insert', `INSERT INTO ${name} VALUES ($1, $2)`)
    const select = `SELECT document FROM ${name} WHERE`
    const get = prepared('get', `${select} key = $1`)
    const find = prepared('find', `${select} ${indexed} = $1 LIMIT ${found}`)
    return {
      batch: async items => (await batch([JSON.stringify(items)])).rowCount,
      insert: ([item]) => insert(item),
      get: async key => (await get([key])).rows[0][0],
      find: async value => (await find([value])).rows.map(([document]) => document),
      count: async () => (await db.query(`SELECT count(*)::int FROM ${name}`)).rows[0].count,
      analyze: async () => (await db.query(`VACUUM ANALYZE ${name}`)).rowCount,
    }
  }
  const { rows } = await owner.query('SHOW server_version')
  const version = `pg ${versionOf('pg')}, PostgreSQL ${parseInt(rows[0].server_version)}`
  return { version, client, close: () => Promise.all(connections.map(db => db.end())) }
}

/** Awaits only promises, so that calls which block do not pay for it. */
async function callAll(call, values) {
  for (const value of values) {
    const result = call(value)
    if (result instanceof Promise) await result
  }
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]()
const setup = JSON.parse((await lines.next()).value)
const open = { sqlite: openSqlite, postgres: openPostgres }[setup.system] ?? openBlockdb
const { version, client, close } = await open(setup)
const clients = {}
for (const name of COLLECTIONS) {
  clients[name] = await Promise.all(Array.from({ length: setup.connections }, () => client(name)))
}
console.log(JSON.stringify(version))
for await (const line of lines) {
  const { collection, work, arguments: given, clients: count } = JSON.parse(line)
  const calls = clients[collection].map(each => each[work])
  const withDocuments = items => items.map(([key, number]) => [key, setup.documents[number]])
  const values = work === 'batch' || work === 'insert' ? given.map(withDocuments) : given
  if (count === undefined) {
    const results = []
    for (const value of values) results.push(await calls[0](value))
    console.log(JSON.stringify(results))
    continue
  }
  const shareOf = (_, first) => values.filter((_, index) => index % count === first)
  const shares = Array.from({ length: count }, shareOf)
  const begun = performance.now()
  await Promise.all(shares.map((share, index) => callAll(calls[index], share)))
  console.log(JSON.stringify((performance.now() - begun) / 1000))
}
await close()
