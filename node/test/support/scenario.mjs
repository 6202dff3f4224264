// Parses and runs the scenarios of `tests/conformance`; the README there describes them. One runner serves both
// `blockdb` and `blockdb/sync`, because `await` also accepts plain values.

import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Timestamp } from 'blockdb'
import { z } from 'zod'
import { TIMEOUT_MS } from './waiting.mjs'

const folder = new URL('../../../tests/conformance/', import.meta.url)

/** The models that an `update` can name. */
const MODELS = {
  order: z.object({
    status: z.string(),
    customer: z.object({ name: z.string() }),
    lines: z.array(z.object({ sku: z.string(), count: z.int() })),
  }),
}

/** Parses all scenario files. */
export function scenarios() {
  const files = readdirSync(folder)
    .filter(file => file.endsWith('.scenario'))
    .sort()
  return files.map(file => parse(file, readFileSync(new URL(file, folder), 'utf8')))
}

function parse(name, text) {
  const commands = []
  let onlyEmbedded = false
  text.split('\n').forEach((line, index) => {
    if (line === '# only embedded' && commands.length === 0) onlyEmbedded = true
    if (line === '' || line.startsWith('#')) return
    if (line.startsWith('> ') || line.startsWith('! ')) return commands.at(-1).expected.push(line)
    const parts = line.match(/^(?:(\w+) = )?(\S+)\.(\w+)(?: (\{.*\}))?(?: \| (.+))?$/)
    assert.ok(parts, `${name}:${index + 1} is not a command: ${line}`)
    const [, variable, target, operation, args = '{}', fields] = parts
    const place = `${name}:${index + 1}: ${line.slice(0, 200)}`
    commands.push({
      place,
      variable,
      target,
      operation,
      args,
      fields: fields?.split(','),
      expected: [],
    })
  })
  return { name, onlyEmbedded, commands }
}

/** Parses BlockDB's JSON. Integers that a `number` cannot hold exactly become `bigint`. */
function valueOf(json) {
  const exact = json.replace(
    /("(?:[^"\\]|\\.)*")|(-?\d{16,})(?![\d.eE])/g,
    (_, text, integer) => text ?? `{"$integer":"${integer}"}`,
  )
  return JSON.parse(exact, (_, value) => {
    if (typeof value?.$integer === 'string') {
      return Number.isSafeInteger(+value.$integer) ? +value.$integer : BigInt(value.$integer)
    }
    if (typeof value?.$binary === 'string') return Buffer.from(value.$binary, 'base64')
    if (typeof value?.$timestamp === 'string') return timeOf(value.$timestamp)
    return value
  })
}

function timeOf(text) {
  const micros = (text.match(/\.(\d+)/)?.[1] ?? '').padEnd(6, '0').slice(3, 6)
  return new Timestamp(Date.parse(text), Number(micros))
}

const camel = name => name.replace(/_([a-z])/g, (_, letter) => letter.toUpperCase())
const snake = name => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`)
const isPlain = value => Object.getPrototypeOf(value ?? 0) === Object.prototype
const renamed = (value, rename) => {
  if (Array.isArray(value)) return value.map(item => renamed(item, rename))
  if (!isPlain(value)) return value
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [rename(name), renamed(field, rename)]),
  )
}

/** Several results, shown on one line each. */
class Many {
  constructor(values) {
    this.values = values
  }
}

/** The records of the package, by the values that show them. */
const originals = new WeakMap()

const record = found => {
  if (found === null) return null
  const { collection, key, seq, revision, schema, document } = found
  const value = {
    collection,
    key,
    seq,
    revision,
    ...(schema !== undefined && { schema }),
    document,
  }
  originals.set(value, found)
  return value
}
const event = ({ record: found, cursor }) => Object.assign(record(found), { cursor })
const info = told => renamed(told, snake)
const records = async found => new Many((await found.all()).slice(0, 1000).map(record))

/** The result of `changes`. A variable gets `last`, the last event with its cursor. */
function changed(items) {
  const events = items.filter(item => item.record)
  const many = new Many(events.slice(0, 1000).map(({ record: found }) => record(found)))
  many.last = events.length === 0 ? null : event(events.at(-1))
  return many
}

/** Runs commands on a database of the module `blockdb` or `blockdb/sync`. */
export class Play {
  #variables = new Map()

  constructor(module, db, verifierKey, dir) {
    Object.assign(this, { module, db, verifierKey, dir })
  }

  /** Executes a command and compares its result with the expected one. */
  async command(command) {
    const args = this.#filled(valueOf(command.args))
    let lines
    try {
      const answer = await this.#carryOut(command, args)
      const held = command.operation === 'changes' ? answer.last : answer
      if (command.variable !== undefined) this.#variables.set(command.variable, held)
      const isShown = command.variable === undefined && answer !== undefined
      const values = answer instanceof Many ? answer.values : [answer]
      lines = isShown ? values.map(value => shown(value, command.fields)) : []
    } catch (error) {
      if (error.name !== 'BlockDBError') throw error
      const isBrief = command.fields?.[0] === 'code'
      const kind = error.reason ? `${error.code}/${error.reason}` : error.code
      lines = isBrief ? [`! ${error.code}`] : [`! ${kind} ${error.detail}`, ...error.errors]
      if (isBrief && command.fields.length > 1) {
        lines.push(shown(info({ ...error }), command.fields.slice(1)))
      }
    }
    const expected = command.expected.map(line =>
      line.startsWith('> ') ? valueOf(line.slice(2)) : line,
    )
    assert.deepEqual(lines, expected, command.place)
  }

  #filled(args) {
    const fill = value => {
      if (typeof value !== 'string' || !value.startsWith('$')) return value
      if (value.startsWith('$DIR/')) return join(this.dir, value.slice(5))
      const [name, field] = value.slice(1).split('.')
      assert.ok(this.#variables.has(name), `there is no value ${value}`)
      const held = this.#variables.get(name)
      return field === undefined ? held : held[field]
    }
    return Object.fromEntries(Object.entries(args).map(([name, value]) => [name, fill(value)]))
  }

  #carryOut({ target, operation }, args) {
    const held = this.#variables.get(target)
    if (target === 'blockdb') return this.#ofModule(operation, args)
    if (target === 'db') return this.#ofDatabase(operation, args)
    if (operation === 'next') return Promise.resolve(held.next()).then(({ value }) => event(value))
    if (operation === 'commit') return Promise.resolve(held.commit()).then(info)
    if (operation === 'rollback') return held.rollback()
    const [transaction, name] = target.split('.')
    const on = name === undefined ? this.db : this.#variables.get(transaction)
    return this.#ofCollection(on.collection(name ?? target, MODELS[args.model]), operation, args)
  }

  async #ofModule(operation, { receipt, from, to, ...args }) {
    switch (operation) {
      case 'check': {
        const options = { verifierKey: this.verifierKey, ...renamed(args, camel) }
        const { origin: _, assessment: __, ...checked } = this.module.check(receipt, options)
        return {
          block: null,
          since: null,
          ...info({ ...checked, record: null }),
          record: record(checked.record),
          replaces: 'replaces' in checked,
        }
      }
      case 'check_answer': {
        const { answer, filter, ...rest } = args
        const options = { verifierKey: this.verifierKey, filter, ...renamed(rest, camel) }
        const checked = this.module.checkAnswer(answer, options)
        return { ...info(checked), filter: checked.filter, records: checked.records.map(record) }
      }
      case 'unpack':
        return new Many(Object.keys(this.module.unpack(receipt)))
      case 'restore':
        return (await this.module.restore(from, to, args)).collections.length
    }
    throw new Error(`the module has no ${operation}`)
  }

  async #ofDatabase(operation, args) {
    const { db } = this
    const { name, schema, indexes, dir, operations, request, ...rest } = args
    const options = {
      ...renamed(rest, camel),
      ...(schema && { schema }),
      ...(request && { request }),
    }
    switch (operation) {
      case 'create_collection':
        if (indexes) {
          options.indexes = Object.fromEntries(indexes.map(({ name, ...index }) => [name, index]))
        }
        await db.createCollection(name, options)
        return undefined
      case 'drop_collection':
        return info(await db.dropCollection(name, options))
      case 'erase_subject':
      case 'export_subject': {
        const { subject, ...others } = options
        return info(await db[camel(operation)](subject, others))
      }
      case 'expire':
        return info(await db.expire(options))
      case 'run': {
        const { results } = await db.run(operations, options)
        return new Many(results.map(result => (result?.document ? record(result) : info(result))))
      }
      case 'changes':
        return changed(await db.changes(options).all())
      case 'watch':
        return watching(db.watch({ ...options, timeoutMs: TIMEOUT_MS }))
      case 'begin':
      case 'close':
        return db[operation](options)
      case 'backup':
        return info(await db.backup(dir))
      case 'collections':
        return new Many(info(await db.collections(options)))
      case 'erasures':
        return db.erasures()
      case 'verifier_key':
        return db.verifierKey()
      default:
        return info(await db[camel(operation)](options))
    }
  }

  async #ofCollection(on, operation, args) {
    const { key, document: given, filter, ...rest } = args
    const document = originals.get(given) ?? given
    const options = renamed(rest, camel)
    switch (operation) {
      case 'insert':
        return written(await on.insert(document, { key, requestId: args.request_id }))
      case 'put':
        return written(await on.put(key, document, options))
      case 'update': {
        // The function sets the fields in `set`.
        const change = found => ({ ...found, ...args.set })
        const how = { default: args.default, requestId: args.request_id, request: args.request }
        return record(await on.update(key, change, how))
      }
      case 'get_or_insert':
        return record(await on.getOrInsert(key, document))
      case 'find_one':
        return record(await on.findOne(filter, options))
      case 'insert_many': {
        const { items, ...how } = options
        return info(
          await on.insertMany(
            args.items.map(item => [item.key, item.document]),
            how,
          ),
        )
      }
      case 'get':
        return record(await on.get(key, options))
      case 'get_many':
        return new Many((await on.getMany(args.keys)).map(record))
      case 'history':
        return new Many((await on.history(key)).map(record))
      case 'scan':
        return records(on.scan(options))
      case 'changes': {
        const found = await on.changes(options).all()
        return changed(
          found.map(each => ({ record: 'kind' in each ? null : each, cursor: each.cursor })),
        )
      }
      case 'scan_verified':
        return records(on.scanVerified(options))
      case 'find':
        return records(on.find(filter, options))
      case 'page': {
        const { records: found, nextCursor } = await on.page(filter, options)
        return { records: found.map(record), next_cursor: nextCursor }
      }
      case 'explain':
        return info(await on.explain(filter, options))
      case 'count':
        return on.count(filter, options)
      case 'aggregate':
        return new Many(await on.aggregate({ ...options, ...(filter && { filter }) }))
      case 'watch':
        return watching(on.watch({ ...options, ...(filter && { filter }), timeoutMs: TIMEOUT_MS }))
      case 'block':
        return info(await on.block(args.id))
      case 'prove':
        return on.prove(key, options)
      case 'consistency': {
        const { path } = await on.consistency(args.from_size, args.to_size)
        return new Many(path.map(hash => hash.toString('hex')))
      }
      case 'ask_witnesses': {
        const { witnesses, ...how } = options
        return info(await on.askWitnesses(witnesses, how))
      }
      case 'verify_against':
        return info(await on.verifyAgainst(args.note))
      case 'get_verified':
        return record(await on.getVerified(key))
      case 'make_provable':
        return info(await on.makeProvable(args.index, { sum: args.sum }))
      case 'prove_find':
        return on.proveFind(filter, options)
      case 'find_verified':
        return records(on.findVerified(filter, options))
      case 'count_verified':
        return info(await on.countVerified(filter, options))
      case 'configure':
        return info(await on.configure(options))
      case 'set_schema':
        return on.setSchema(args.schema)
      case 'create_index': {
        const { name, fields, ...how } = options
        return info(await on.createIndex(name, fields, how))
      }
      case 'drop_index':
        return on.dropIndex(args.name)
      case 'indexes':
        return new Many(info(await on.indexes()))
      case 'erase': {
        const { keys, ...how } = options
        return info(await on.erase(keys, how))
      }
      case 'hold': {
        const { name, ...how } = options
        return on.hold(name, { ...how, ...(filter && { filter }) })
      }
      case 'release':
        return on.release(args.name, { confirm: args.confirm })
      case 'holds':
        return new Many(info(await on.holds()))
      case 'due':
        return info(await on.due(args.days))
      case 'export_tlog':
        return info(await on.exportTlog(args.dir))
      default:
        return info(await on[camel(operation)](options))
    }
  }
}

/** The result of a write: a record, or only its key within a transaction. */
const written = answer => (typeof answer === 'string' ? answer : record(answer))

/** Waits until the feed has started, so that it includes all later records. */
async function watching(feed) {
  await feed.started
  return feed
}

/** Returns one field. `a.b` names a field of a nested object, and `#name` the length of a list. */
function fieldOf(value, name) {
  if (name.startsWith('#')) return fieldOf(value, name.slice(1)).length
  return name.split('.').reduce((within, part) => within?.[part] ?? null, value)
}

function shown(value, fields) {
  if (fields === undefined) return value
  return Object.fromEntries(fields.map(name => [name, fieldOf(value, name)]))
}
