// The calls of `../workload.py` with better-sqlite3 and `pg`.

import { readFileSync } from 'node:fs'

const TABLES = readFileSync(new URL('../tables.sql', import.meta.url), 'utf8')
const COLUMNS = '"user", time, action, amount, reference, note'
const EVENTS = `SELECT ${COLUMNS} FROM events`
const IN_PERIOD = 'WHERE time >= ? AND time < ?'
const STATEMENTS = {
  get: `${EVENTS} WHERE key = ?`,
  getMany: `SELECT key, ${COLUMNS} FROM events WHERE key IN (${Array(20).fill('?')})`,
  findOne: `${EVENTS} WHERE reference = ?`,
  newest: `${EVENTS} WHERE "user" = ? ORDER BY time DESC LIMIT 20`,
  count: 'SELECT count(*) AS value FROM events WHERE "user" = ?',
  sum: 'SELECT sum(amount) AS value FROM events WHERE "user" = ?',
  day: `SELECT action, count(*) AS count FROM events ${IN_PERIOD} GROUP BY action`,
  page: `${EVENTS} WHERE time < ? ORDER BY time DESC LIMIT 50 OFFSET 450`,
  history: 'SELECT cents FROM revisions WHERE key = ? ORDER BY revision',
  range: `${EVENTS} ${IN_PERIOD} ORDER BY time`,
  largest: `${EVENTS} ORDER BY amount DESC LIMIT 10`,
  contains: 'SELECT count(*) AS value FROM events WHERE note LIKE ?',
  countAll: 'SELECT count(*) AS value FROM events',
  balances: 'SELECT cents FROM accounts ORDER BY key',
  insert: 'INSERT INTO events VALUES (?, ?, ?, ?, ?, ?, ?)',
  request: 'INSERT INTO requests VALUES (?)',
  account: 'INSERT INTO accounts VALUES (?, 1, 0)',
  add: 'UPDATE accounts SET cents = cents + ?, revision = revision + 1 WHERE key = ? RETURNING *',
  revision: 'INSERT INTO revisions VALUES (?, ?, ?)',
}

const nothing = () => null
const first = rows => rows[0]
const valueOf = rows => rows[0].value
const prepareAll = prepare =>
  Object.fromEntries(Object.entries(STATEMENTS).map(([name, it]) => [name, prepare(it, name)]))

/**
 * The reads of both peers. `run` has a function for each statement, which returns its rows. `then` passes them to a
 * function. `toTime` converts a `Date` to a parameter, and `toEvents` converts the times in rows.
 */
function reads(run, then, toTime, toEvents) {
  const events = rows => then(rows, toEvents)
  return {
    load_notes: nothing,
    totals: async () => [valueOf(await run.countAll()), (await run.balances()).map(it => it.cents)],
    get: key => then(events(run.get(key)), first),
    get_many: keys =>
      then(events(run.getMany(...keys)), rows => {
        const found = new Map(rows.map(({ key, ...event }) => [key, event]))
        return keys.map(key => found.get(key))
      }),
    find_one: reference => then(events(run.findOne(reference)), first),
    newest: user => events(run.newest(user)),
    count: user => then(run.count(user), valueOf),
    sum: user => then(run.sum(user), valueOf),
    day: period =>
      then(run.day(...period.map(toTime)), rows =>
        Object.fromEntries(rows.map(it => [it.action, it.count])),
      ),
    page: until => events(run.page(toTime(until))),
    history: key => run.history(key),
    range: period => events(run.range(...period.map(toTime))),
    largest: () => then(events(run.largest()), rows => rows.map(it => it.amount)),
    contains: part => then(run.contains(`%${part}%`), valueOf),
  }
}

export function openSqlite(load, place) {
  const db = load('better-sqlite3')(place)
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    PRAGMA cache_size = -262144; PRAGMA mmap_size = 1073741824; ${TABLES}`)
  const run = prepareAll(text => {
    const statement = db.prepare(text)
    return (statement.reader ? statement.all : statement.run).bind(statement)
  })
  const toEvents = rows => {
    for (const row of rows) row.time = new Date(row.time)
    return rows
  }
  const insert = ([key, { user, time, action, amount, reference, note }]) =>
    void run.insert(key, user, time.getTime(), action, amount, reference, note)
  const add = (key, cents) => void run.revision(...Object.values(first(run.add(cents, key))))
  const insertAll = db.transaction(items => items.forEach(insert))
  const calls = {
    ...reads(run, (rows, read) => read(rows), Number, toEvents),
    load: insertAll,
    open_account: db.transaction(key => {
      run.account(key)
      run.revision(key, 1, 0)
    }),
    settle: () => void db.exec('ANALYZE; PRAGMA wal_checkpoint(TRUNCATE)'),
    insert,
    insert_named: db.transaction(item => {
      run.request(item[0])
      insert(item)
    }),
    update: db.transaction(key => add(key, 1)),
    transfer: db.transaction(([item, payer, payee]) => {
      insert(item)
      add(payer, -1)
      add(payee, 1)
    }),
    ten: insertAll,
  }
  const version = `better-sqlite3, SQLite ${db.prepare('SELECT sqlite_version()').pluck().get()}`
  return { version, calls, close: () => db.close() }
}

export async function openPostgres(load, place) {
  const { Client, types } = load('pg')
  for (const type of [types.builtins.INT8, types.builtins.NUMERIC])
    types.setTypeParser(type, Number)
  const db = new Client({ connectionString: place })
  await db.connect()
  await db.query(TABLES)
  // A statement with a name is prepared once.
  const run = prepareAll((statement, name) => {
    let count = 0
    const text = statement.replaceAll('?', () => `$${++count}`)
    return async (...values) => (await db.query({ name, text, values })).rows
  })
  const transaction = work => async argument => {
    await db.query('BEGIN')
    await work(argument)
    await db.query('COMMIT')
  }
  const insert = async ([key, event]) => void (await run.insert(key, ...Object.values(event)))
  const add = async (key, cents) => run.revision(...Object.values(first(await run.add(cents, key))))
  const same = value => value
  const calls = {
    ...reads(run, (rows, read) => rows.then(read), same, same),
    load: async items => {
      const text = 'INSERT INTO events SELECT * FROM json_populate_recordset(NULL::events, $1)'
      const rows = items.map(([key, event]) => ({ key, ...event }))
      await db.query({ name: 'load', text, values: [JSON.stringify(rows)] })
    },
    open_account: transaction(async key => {
      await run.account(key)
      await run.revision(key, 1, 0)
    }),
    settle: async () => {
      await db.query('VACUUM ANALYZE')
      await db.query('CHECKPOINT')
    },
    insert,
    insert_named: transaction(async item => {
      await run.request(item[0])
      await insert(item)
    }),
    update: transaction(key => add(key, 1)),
    transfer: transaction(async ([item, payer, payee]) => {
      await insert(item)
      await add(payer, -1)
      await add(payee, 1)
    }),
    ten: transaction(async items => {
      for (const item of items) await insert(item)
    }),
  }
  const { rows } = await db.query('SHOW server_version')
  const version = `pg, PostgreSQL ${parseInt(rows[0].server_version)}`
  return { version, calls, close: () => db.end() }
}
