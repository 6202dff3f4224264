// The queries of the manual with a typed collection. The test compiles this file and never runs it. Lines after
// `@ts-expect-error` must fail.

import { Collection, type CollectionOptions, Database, type Filter, type Record } from 'blockdb'
import * as sync from 'blockdb/sync'
import { z } from 'zod'

enum Currency {
  Euro = 'EUR',
}

interface Payment {
  amount: string
  cents: number
  status: 'open' | 'paid'
  currency: Currency
  customer: string & { readonly brand: 'customer' }
  at: Date
  tags: string[]
  flags: ('new' | 'late')[]
  scores: { type: string; points: number }[]
}

declare const db: Database
declare const payments: Collection<Payment>
declare const text: string

export async function manual(): Promise<void> {
  payments.find({ amount: { $gt: 20, $lt: { $decimal: '99.5' } } }, { skip: 20, limit: 10 })
  payments.find({ amount: { $decimal: '12.50' }, cents: { $in: [1, null, { $decimal: '2' }] } })
  payments.find({ '$number(amount)': { $gte: 20 } }, { sort: ['-$number(amount)', '$time(at)'] })
  payments.find({ status: 'paid', currency: 'EUR', customer: 'c-1', flags: 'late' })
  payments.find({ status: { $in: ['open'], $gte: 'p' }, currency: { $ne: Currency.Euro } })
  payments.find({ tags: { $prefix: 'a', $contains: 'b', $icontains: 'c', $regex: '^d' } })
  payments.find({ tags: { $cidr: ['10.0.0.0/8'], $words: 'pay*', $exists: true } })
  payments.find({ scores: { $elemMatch: { points: { $gt: 5 } } }, cents: { $not: { $gt: 5 } } })
  payments.find({ at: { $gte: '2026-03-04T00:00:00+01:00' }, cents: { $gte: new Date() } })
  payments.find({ $time: { $gt: new Date() }, $key: { $prefix: 'a' }, $seq: 5, $actor: null })
  payments.aggregate({ by: '$each(tags)', sum: 'amount', filter: { status: 'paid' } })
  payments.aggregate({ by: ['status', '$number(amount)'], per: 'day', time: 'at' })
  payments.page({ status: 'open' })
  payments.createIndex('i', ['status', '-$number(amount)', 'scores.type', '$actor'])
  payments.createIndex('i', '$words')
  payments.createIndex('i', ['$words(tags)', '$words(status)'])

  let saved: string | null = null
  for (const record of await payments.changes({ after: saved }).all()) saved = record.cursor
  db.watch({ after: saved ?? 'start' })
  const record: Record<Payment> = await payments.put('b', (await payments.get('a'))!)
  await payments.insertMany(payments.scan())
  const id: string = await db.transaction(async tx => {
    await tx.collection(payments).update('a', payment => void payment.cents++)
    await tx.collection(payments).insertMany([record, ['k', record.document]])
    await tx.collection(payments).getOrInsert('k', record)
    return tx.id
  })
  id.length
}

export function typingErrors(): void {
  // @ts-expect-error the union has no such member
  payments.find({ status: 'payed' })
  // @ts-expect-error the union has no such member
  payments.count({ amount: text, status: { $in: ['open', 'payed'] } })
  // @ts-expect-error the union has no such member
  payments.aggregate({ filter: { $or: [{ flags: 'old' }] } })
  // @ts-expect-error the union has no such member
  db.transaction(tx => tx.collection(payments).findOne({ status: { $ne: 'payed' } }))
  // @ts-expect-error there is no such operator
  payments.find({ cents: { $gtt: 5 } })
  // @ts-expect-error there is no such operator
  payments.find({ '$number(amount)': { $gt: 5, $ltt: 9 } })
  // @ts-expect-error there is no such operator
  payments.find({ tags: { $all: ['a'] } })
  // @ts-expect-error a number equals no text
  payments.find({ amount: 12.5 })
  // @ts-expect-error the documents have no such field
  payments.find({ stauts: 'paid' })
  // @ts-expect-error the documents have no such field
  payments.aggregate({ by: '$each(tag)' })
  // @ts-expect-error the documents have no such field
  payments.createIndex('i', 'stauts')
  // @ts-expect-error the documents have no such field
  payments.createIndex('i', ['status', '-$number(amont)'])
  const User = z.object({ email: z.string() })
  db.createCollection('users', User, { keyField: 'email' })
  db.createCollection('users', User, { keyField: text, indexes: { i: 'email' } })
  db.createCollection('users', User, { revisions: true } as CollectionOptions)
  // @ts-expect-error the model has no such field
  db.createCollection('users', User, { keyField: 'mail' })
  db.createCollection('users', User, { indexes: { i: { fields: 'email', unique: true } } })
  // @ts-expect-error the model has no such field
  db.createCollection('users', User, { indexes: { i: { fields: 'mail', unique: true } } })
  // @ts-expect-error the documents have no such field
  db.createCollection<Payment>('payments', { indexes: { i: ['status', 'stauts'] } })
}

/** What is only known at run time is not checked. */
export function computed(fields: string[], range: { [operator: string]: number }): void {
  const widened = { status: 'paid' }
  const declared: Filter<Payment> = { status: text }
  const options: CollectionOptions = { revisions: true }
  payments.find(widened)
  payments.find(declared)
  payments.find({ status: text, flags: { $in: fields }, cents: range })
  payments.createIndex('i', fields)
  payments.createIndex('i', ['status', text])
  payments.createIndex('i', ['status', `-${text}`])
  db.createCollection<Payment>('payments', options)
  db.createCollection('any', { indexes: { i: 'whatever', j: fields } })
  db.collection('any').find({ whatever: { $gtt: 5 } })
  db.collection('any').createIndex('i', 'whatever')
}

export async function cursors(): Promise<string[]> {
  const { value } = await payments.watch().next()
  const events = await db.changes().all()
  return [value!.record!.cursor, events[0].record!.cursor]
}

export function generic<D extends object>(
  collection: Collection<D>,
  filter: Filter<D>,
  field: string,
) {
  collection.createIndex('i', field)
  return [collection.find(filter), collection.count(filter), collection.aggregate({ filter })]
}

export function repository<D extends { id: string }>(
  collection: Collection<D>,
  field: keyof D & string,
) {
  return collection.createIndex('i', ['id', field, `-${field}`])
}

export function classes(value: unknown, direct: sync.Database): boolean {
  const count: number = direct.collection().count()
  return count > 0 && (value instanceof sync.Database || value instanceof Collection)
}

type Json = string | number | boolean | null | Json[] | { [field: string]: Json }

export function fieldsOfJson(typed: Collection<{ user: string; payload: Json }>): void {
  const trail = db.collection('trail', z.object({ user: z.string(), payload: z.json() }))
  trail.find({ user: 'u1', payload: { $gt: 5 }, 'payload.order.id': 7 }, { sort: 'payload.at' })
  trail.createIndex('by_order', 'payload.order.id')
  typed.find({ user: 'u1', payload: { $in: ['a', 1] }, 'payload.id': 7 }, { fields: 'payload' })
  // @ts-expect-error
  trail.find({ user: true })
  // @ts-expect-error
  typed.find({ usr: 'u1' })
}

export function fieldsOfUnions(): void {
  const Event = z.discriminatedUnion('type', [
    z.object({ type: z.literal('paid'), payer: z.string() }),
    z.object({ type: z.literal('note') }),
  ])
  db.createCollection('events', Event, { indexes: { by_payer: 'payer' }, keyField: 'payer' })
  db.createCollection<z.infer<typeof Event>>('events', { indexes: { by_payer: ['-payer'] } })
  db.collection('events', Event).find({ type: 'paid', payer: 'ada' }, { sort: 'payer' })
  // @ts-expect-error
  db.createCollection('events', Event, { indexes: { by_payer: 'payr' } })
}

export function newest<D extends object>(collection: Collection<D>): void {
  collection.find(undefined, { sort: '-$seq' })
  collection.page(undefined, { sort: ['$time', '$key'] })
}

export function fieldsWithCommas(text: string): void {
  const Row = z.object({ a: z.string(), b: z.number(), u: z.unknown(), list: z.array(z.unknown()) })
  const rows = db.collection('rows', Row)
  db.createCollection('rows', Row, {
    indexes: { i: 'a,-b', j: { fields: 'b, a' }, k: 'u.k', l: ['a'] },
  })
  db.createCollection<z.infer<typeof Row>>('rows', { indexes: { i: 'a,-b' } })
  rows.createIndex('i', 'a, -$number(b),u.k.l')
  rows.createIndex('i', `a,${text}`)
  rows.find({ 'u.k': 1, 'list.k': { $gt: 1 }, a: 'x' }, { sort: '-u.k', fields: 'u.k' })
  // @ts-expect-error
  rows.createIndex('i', 'a,-c')
  // @ts-expect-error
  rows.createIndex('i', 'a,u.k,c')
  // @ts-expect-error
  rows.createIndex('i', 'a,')
  // @ts-expect-error
  rows.createIndex('i', ['a,b'])
  // @ts-expect-error
  db.createCollection('rows', Row, { indexes: { i: 'a,b', j: 'c,a' } })
  // @ts-expect-error
  rows.find({ 'a.k': 1 })
}
