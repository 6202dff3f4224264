// Typical uses of the types. The test compiles this file and never runs it. Lines after `@ts-expect-error` must fail.

import {
  type BlockInfo,
  type BulkResult,
  check,
  checkAnswer,
  type Database,
  open,
  type Record,
  Timestamp,
} from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'

interface Event {
  user: string
  amountCents: number
  at?: Date
}

interface Order {
  customer: { city: string; tags?: string[] }
  extra: { [name: string]: number }
  lines: { cents: number }[]
}

export async function promises(): Promise<void> {
  await using db: Database = await open('./data', { durability: 'interval:100' })
  const events = await db.createCollection<Event>('events', {
    schema: {},
    ifNotExists: true,
    blockRecords: 64,
  })
  const { key, seq } = await events.insert({ user: 'u1', amountCents: 1200 }, { key: 'e-1' })
  const place: [string, number] = [key, seq]
  const found: Record<Event> | null = await events.get('e-1')
  const cents: number | undefined = found?.document.amountCents
  const micros: number | undefined = found?.timestamp.micros
  for await (const record of events.scan({ prefix: 'e-' })) record.document.user.toUpperCase()
  const first: Record<Event> | null = await events.find({ user: 'u1' }, { sort: ['-$seq'] }).first()
  const all: Record<Event>[] = []
  for await (const commit of events.changes({ after: 5, until: new Date() }).commits())
    all.push(...commit.records)
  const result: BulkResult = await events.insertMany([['k', { user: 'u', amountCents: 1 }]], {
    onError: 'skip',
  })
  const n: number = await db.transaction(async tx => {
    await tx.collection<Event>('events').insert({ user: 'u2', amountCents: 5 })
    return 7
  })
  for await (const { record, removal } of events.watch({ signal: AbortSignal.timeout(5) }))
    record ? record.document.user : removal.goneKeys
  for await (const { records } of events.watch().commits()) records[0].document.user.toUpperCase()
  const block: BlockInfo | null = await events.seal()
  const anything = await db.collection('others').get('x')
  anything?.document.whatever
  const checked = check<Event>(await events.prove('e-1'), { verifierKey: './auditor.key' })
  checked.record.document.amountCents + checked.size
  const answer = await events.proveFind({ user: 'u1' }, { asOfSeq: 5 })
  const proven: Record<Event>[] = checkAnswer<Event>(answer, { verifierKey: 'key' }).records
  const sum: string | null = (await events.countVerified({}, { sum: 'amountCents' })).sum
  const verified: Record<Event>[] = await events.findVerified({ $key: 'e-1' }).all()
  void [place, cents, micros, first, all, result, n, block, proven, sum, verified]

  const requestId: string | undefined = process.env['JOB']
  await events.insert({ user: 'u1', amountCents: 1 }, { requestId })
  await events.update('e-1', () => {}, { requestId, timeoutMs: 500 })
  await events.update('e-1', () => {}, { requestId, request: { cents: 5 } })
  await db.begin({ requestId, request: { cents: 5 } })
  const account = { op: 'update', collection: 'accounts', key: 'ada' } as const
  await db.run([{ ...account, add: { cents: -5, euros: '0.05' }, set: { 'a.b': null }, expect: 1 }])
  // @ts-expect-error this is not an amount
  await db.run([{ ...account, add: { cents: true } }])
  // @ts-expect-error a list is compared by its content
  await db.run([], { requestId, request: {} })
  await db.run([], { requestId, signal: AbortSignal.timeout(5) })
  await db.transaction(
    // @ts-expect-error only the whole transaction has a name
    tx => tx.collection(events).put('e-1', { user: 'u1', amountCents: 1 }, { requestId }),
    { requestId, signal: AbortSignal.timeout(5) },
  )

  // @ts-expect-error the document lacks a field
  await events.insert({ user: 'u1' })
  // @ts-expect-error the documents have no such field
  found?.document.nothing
  const typed = db.collection('events', { parse: value => value as Event })
  const updated: Record<Event> = await typed.update('e-1', event => void event.amountCents++)
  const one: Record<Event> | null = await typed.findOne({ user: 'u1' }, { sort: '-amountCents' })
  void [updated, one]
  // @ts-expect-error the documents have no such field
  events.find({ usr: 'u1' })
  // @ts-expect-error the documents have no such field
  events.find({}, { sort: '-amount' })
  // @ts-expect-error the documents have no such field
  events.find({}, { fields: ['user', 'amount'] })
  // @ts-expect-error the documents have no such field
  events.countVerified({}, { sum: 'amount' })
  const users = db.collection('users', z.object({ name: z.string(), age: z.number().optional() }))
  ;(await users.findOne({ age: 7 }, { sort: '-name' }))?.document.name.toUpperCase()
  // @ts-expect-error the type of zod has no such field
  users.find({ nmae: 'ada' })
  const Guest = z.object({ name: z.string(), role: z.string().default('guest') })
  const guests = await db.createCollection('guests', Guest, { ifNotExists: true })
  ;(await guests.insert({ name: 'ada' })).document.role.toUpperCase()
  // @ts-expect-error only fields with a default may be missing
  guests.insert({ role: 'admin' })
  const orders = db.collection<Order>('orders')
  orders.find({ 'customer.city': 'Turku', $or: [{ $key: 'a' }, { 'extra.any': 5 }] })
  orders.find({ 'customer.tags': 'new' }, { sort: ['-customer.city', '$time'], fields: 'lines' })
  // @ts-expect-error the object in this field has no such field
  orders.find({ 'customer.town': 'Turku' })
  orders.find({ 'lines.cents': 5 })
  // @ts-expect-error the objects of this array have no such field
  orders.find({ 'lines.euros': 5 })
  // @ts-expect-error the elements of this array are not objects
  orders.find({ 'customer.tags.length': 5 })
  // @ts-expect-error the documents have no such field
  orders.find({ $or: [{ city: 'Turku' }] })
  // @ts-expect-error a number never equals a string
  events.find({ amountCents: '5' })
  // @ts-expect-error the operands of operators have the type of the field
  orders.find({ 'lines.cents': { $in: ['5'] } })
  events.find({ $words: 'refund', user: { $prefix: 'u' }, at: { $gte: '2026-01-01', $ne: null } })
  events.find({ amountCents: { $gt: { $decimal: '1.5' }, $lt: 2n }, '$number(user)': 5 })
  const union = db.collection<{ type: 'login' } | { type: 'pay'; cents: number }>('events')
  union.find({ type: 'pay', cents: { $gt: 5 } }, { sort: 'cents' })
  const [part] = await orders.find({}, { fields: 'customer.city' }).all()
  part?.document.customer?.city?.length
  // @ts-expect-error the query has chosen other fields
  part?.document.lines.length
  await db.transaction(tx => tx.collection(guests).insert({ name: 'bo' }))
  // @ts-expect-error the handle brings its model
  await db.transaction(tx => tx.collection(guests).insert({ role: 'admin' }))
  ;(await events.diffRevisions('e-1', { from: 0 })).fields[0]?.timestamp.micros
  // @ts-expect-error unknown option
  events.scan({ limt: 5 })
  // @ts-expect-error invalid durability
  await open('./data', { durability: 'often' })
  // @ts-expect-error the record may be missing
  ;(await events.get('x')).document
  // @ts-expect-error the verifier key is missing
  check(new Uint8Array())
}

export function answers(): void {
  using db = sync.open('./data')
  const events: sync.Collection<Event> = db.createCollection<Event>('events')
  const record: sync.Record<Event> = events.insert({ user: 'u1', amountCents: 1 })
  const time: Timestamp = record.timestamp
  for (const { document } of events.find({ user: 'u1' })) document.amountCents.toFixed()
  const count: number = db.transaction(tx => tx.collection('events').count())
  void [time, count]
  // @ts-expect-error the result is not a promise
  events.count().then(() => {})
  // @ts-expect-error a stream needs an event loop
  events.insertMany((async function* () {})())
  // @ts-expect-error there is no blocking connection, because it would block the event loop
  sync.connect('http://localhost:7420')
}
