// The calls of `../workload.py` with `blockdb` and `blockdb/sync`.

const text = { type: 'string' }
const FIELDS = {
  user: text,
  time: { type: 'string', format: 'date-time' },
  action: text,
  amount: { type: 'integer' },
  reference: text,
  note: text,
}
const EVENTS = {
  schema: { type: 'object', properties: FIELDS, required: Object.keys(FIELDS) },
  indexes: {
    by_user: 'user,time',
    by_time: 'time',
    by_reference: { fields: 'reference', unique: true },
  },
  ifNotExists: true,
}

const nothing = () => null
const documentOf = record => record.document
const documentsOf = records => records.map(documentOf)
const during = ([since, until]) => ({ time: { $gte: since, $lt: until } })
const credit = account => void (account.cents += 1)
const debit = account => void (account.cents -= 1)

/** The calls that both modules share. `then` passes the result of a call to a function. */
async function sharedCalls(db, then) {
  const events = await db.createCollection('events', EVENTS)
  const accounts = await db.createCollection('accounts', { revisions: true })
  const notes = await db.createCollection('notes', { indexes: { words: '$words' } })
  const find = (filter, options) => then(events.find(filter, options).all(), documentsOf)
  return {
    load: items => then(events.insertMany(items), nothing),
    load_notes: items => then(notes.insertMany(items), nothing),
    open_account: key => then(accounts.insert({ cents: 0 }, { key }), nothing),
    settle: nothing,
    totals: async () => [
      await events.count(),
      (await accounts.scan().all()).map(it => it.document.cents),
    ],
    get: key => then(events.get(key), documentOf),
    get_many: keys => then(events.getMany(keys), documentsOf),
    find_one: reference => then(events.findOne({ reference }), documentOf),
    newest: user => find({ user }, { sort: '-time', limit: 20 }),
    count: user => events.count({ user }),
    sum: user =>
      then(events.aggregate({ filter: { user }, sum: 'amount' }), it => it[0].sum.amount),
    day: period =>
      then(events.aggregate({ filter: during(period), by: 'action' }), groups =>
        Object.fromEntries(groups.map(it => [it.by.action, it.count])),
      ),
    page: until => find({ time: { $lt: until } }, { sort: '-time', skip: 450, limit: 50 }),
    history: key => then(accounts.history(key), documentsOf),
    range: period => find(during(period), { sort: 'time' }),
    largest: () => then(find({}, { sort: '-amount', limit: 10 }), all => all.map(it => it.amount)),
    contains: part => events.count({ note: { $contains: part } }),
    insert: ([key, event]) => then(events.insert(event, { key }), nothing),
    insert_named: ([key, event]) => then(events.insert(event, { key, requestId: key }), nothing),
    update: key => then(accounts.update(key, credit), nothing),
  }
}

export async function openAwaited(load, place) {
  const { open, connect } = load('blockdb')
  const db = await (place.includes('://') ? connect(place) : open(place))
  const calls = {
    ...(await sharedCalls(db, (result, read) => result.then(read))),
    transfer: ([[key, event], payer, payee]) =>
      db.transaction(async tx => {
        await tx.collection('events').insert(event, { key })
        await tx.collection('accounts').update(payer, debit)
        await tx.collection('accounts').update(payee, credit)
      }),
    ten: items =>
      db.transaction(async tx => {
        const events = tx.collection('events')
        for (const [key, event] of items) await events.insert(event, { key })
      }),
  }
  return { version: 'BlockDB', calls, close: () => db.close() }
}

export async function openBlocking(load, place) {
  const db = load('blockdb/sync').open(place)
  const calls = {
    ...(await sharedCalls(db, (result, read) => read(result))),
    transfer: ([[key, event], payer, payee]) =>
      db.transaction(tx => {
        tx.collection('events').insert(event, { key })
        tx.collection('accounts').update(payer, debit)
        tx.collection('accounts').update(payee, credit)
      }),
    ten: items =>
      db.transaction(tx => {
        const events = tx.collection('events')
        for (const [key, event] of items) events.insert(event, { key })
      }),
  }
  return { version: 'BlockDB', calls, close: () => db.close() }
}
