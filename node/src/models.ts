// Models, which are the caller's types of documents, such as object types of zod. Each write and each read passes here.

import { isDeepStrictEqual } from 'node:util'
import { invalid } from './errors.js'
import { hideUnknown } from './hidden.js'
import { hasBigint, printable } from './json.js'
import { apart } from './line.js'
import { isReadFully, merged, type Origin, originOf, unconverted } from './merge.js'
import { copyOf, hasFields } from './parts.js'
import { Reader } from './reader.js'
import { readRecord, type Record, RecordMark } from './records.js'
import { Encoded, Writer } from './writer.js'

/**
 * The type of a collection's documents, for example `z.object({ user: z.string() })`. `parse` checks each document that is
 * written or read, and can add defaults. It must accept its own results, and not change them. `I` is the type of its input.
 */
export interface Model<D extends object, I = D> {
  parse(value: unknown): D
  /** The types of a Standard Schema. */
  readonly '~standard'?: { readonly types?: { readonly input: I } | undefined }
}

/** Whether an argument is a model. */
export function isModel(given: unknown): given is Model<object, unknown> {
  return typeof (given as Partial<Model<object>> | undefined)?.parse === 'function'
}

const writer = new Writer()
/** The size of the head of an encoded document. */
const HEAD_BYTES = 5

/** Returns a document as a read would return it. */
function asStored(document: unknown): unknown {
  const { bytes, length } = writer.begin().put(new Encoded(document)).written
  return new Reader(bytes, HEAD_BYTES, length).value()
}

/** Returns the document to insert for a document or a record of the caller. */
export function documentOf(model: Model<object, unknown> | undefined, given: unknown): unknown {
  if (RecordMark.isOn(given)) return wholeDocumentOf(model, given)
  if (model === undefined) return given
  const document = model.parse(given)
  checkReadBack(model, document)
  return document
}

/** Like `documentOf`, for the next revision of a key. A part of a record must not replace a whole document. */
export function revisionOf(model: Model<object, unknown> | undefined, given: unknown): unknown {
  if (RecordMark.isOn(given) && RecordMark.missingIn(given) === 'unread') {
    throw invalid(
      `the record "${given.key}" was read with the option fields, so the write would lose its other ` +
        'fields; read it without this option, or write record.document',
    )
  }
  return documentOf(model, given)
}

/** Returns the document of a record with all its stored fields, also those that its own model or `model` leaves out. */
function wholeDocumentOf(model: Model<object, unknown> | undefined, record: Record): unknown {
  const origin = RecordMark.missingIn(record)
  let whole: unknown = record.document
  if (typeof origin === 'object') {
    if (origin.model === model) return checkedMerge(model, origin, documentOf(model, whole))
    whole = merged(origin, whole)
  }
  if (model === undefined) return whole
  const after = documentOf(model, whole)
  if (isReadFully(whole, after)) return after
  return checkedMerge(model, { stored: whole, before: unconverted(whole, after) }, after)
}

/** Returns the result of the merge. Throws unless the model reads `after` from it, because a kept field could undo a change. */
export function checkedMerge(
  model: Model<object, unknown>,
  origin: Origin,
  after: unknown,
): object {
  const whole = merged(origin, after)
  if (isDeepStrictEqual(asStored(model.parse(asStored(whole))), asStored(after))) return whole
  throw invalid(
    'the model would read another document than you have made, because it computes a field from stored ' +
      'fields that it hides or converts; change these fields with a collection without a model, or put a ' +
      'new document, which drops them',
  )
}

/** Throws unless the model reads `document` after it was stored. */
function checkReadBack(model: Model<object, unknown>, document: object): void {
  let read: object
  const stored = asStored(document)
  try {
    // A model can change its input.
    read = model.parse(copyOf(stored))
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error)
    throw invalid(
      'the model cannot read its own result. It must not change types, and integers up to 2^53 are read as numbers, ' +
        `so use z.coerce.bigint() for a bigint: ${reason}`,
    )
  }
  if (!isDeepStrictEqual(asStored(read), stored)) {
    throw invalid(
      'the model changes its own result, so each read would return other values than were stored; convert the values ' +
        'before you write them, and let the model only check them',
    )
  }
  const lost = lostField(document, read)
  if (lost === undefined) return
  throw invalid(
    `the field ${lost} of the model would not be stored, because it is private or not enumerable; ` +
      'let parse return it as an ordinary field',
  )
}

/** Returns the path of a field that has a value in `written`, and none in `read`. */
function lostField(written: unknown, read: any): string | undefined {
  if (!Array.isArray(written) && !hasFields(written)) return undefined
  for (const name of declaredNames(written)) {
    const value: unknown = Reflect.get(written, name)
    if (value === undefined || typeof value === 'function') continue
    if (read?.[name] === undefined) return name
    // Only stored fields are followed, because a getter can return new objects without end.
    const isStored = Object.prototype.propertyIsEnumerable.call(written, name)
    const below = isStored ? lostField(value, read[name]) : undefined
    if (below !== undefined) return `${name}.${below}`
  }
  return undefined
}

/** The names of an object's own properties, and of those of its classes. */
function declaredNames(object: object): string[] {
  const names = Object.getOwnPropertyNames(object)
  if (Array.isArray(object)) return names
  let prototype = Object.getPrototypeOf(object)
  while (prototype !== null && Object.getPrototypeOf(prototype) !== null) {
    names.push(...Object.getOwnPropertyNames(prototype))
    prototype = Object.getPrototypeOf(prototype)
  }
  return names
}

/** Returns the function that reads the records of a query with the option `fields`. The model cannot parse a part of a document. */
export function queried<D extends object>(
  readWhole: (answer: Reader) => Record<D> | null,
  model: Model<D, unknown> | undefined,
  fields: string | string[] | undefined,
): (answer: Reader) => Record<D> {
  const paths = [fields ?? []].flat()
  if (paths.length === 0) return readWhole as (answer: Reader) => Record<D>
  return answer => {
    const record = readRecord<D>(answer) as Record<D>
    if (model !== undefined) hideUnknown(record.document, [model], paths)
    RecordMark.setMissing(record, 'unread')
    return record
  }
}

/** Returns the function that reads a single record. It throws if the model refuses the document. */
export function modelled<D extends object>(
  model: Model<D, unknown> | undefined,
): (answer: Reader) => Record<D> | null {
  if (model === undefined) return readRecord<D>
  return answer => {
    const record = readRecord<D>(answer)
    return record && parsed(model, record)
  }
}

/** Like `modelled`, for one of several records. A refused one must not keep the caller from the others. */
export function listed<D extends object>(
  model: Model<D, unknown> | undefined,
): (answer: Reader) => Record<D> | null {
  if (model === undefined) return readRecord<D>
  return answer => {
    const record = readRecord<D>(answer)
    return record && parsedOrRefused(model, record)
  }
}

/**
 * Reads the record that a committed write of `written` has stored, and throws no error of the model. A newer schema can
 * add defaults that a strict model refuses. They are then hidden, like unknown fields.
 */
export function readCommitted<D extends object>(
  answer: Reader,
  model: Model<D, unknown> | undefined,
  written: unknown,
): Record<D> {
  const record = readRecord<D>(answer) as Record<D>
  if (model === undefined) return record
  try {
    return parsed(model, record)
  } catch {
    return parsedOrRefused(model, record, withoutAdded(record.document, written))
  }
}

/** Copies a stored value without the fields that `written` lacks. */
function withoutAdded(stored: unknown, written: any): unknown {
  if (Array.isArray(stored))
    return stored.map((item, index) => withoutAdded(item, written?.[index]))
  if (!hasFields(stored) || !hasFields(written)) return stored
  const names = Object.keys(stored).filter(name => written[name] !== undefined)
  return Object.fromEntries(names.map(name => [name, withoutAdded(stored[name], written[name])]))
}

/** Like `parsed`, but an error of the model is thrown when the caller reads `record.document`. */
export function parsedOrRefused<D extends object>(
  model: Model<D, unknown>,
  record: Record<D>,
  input: unknown = record.document,
): Record<D> {
  try {
    return parsed(model, record, input)
  } catch (error) {
    return throwOnRead(record, 'document', error)
  }
}

/** Lets a property throw `error` until the caller assigns a value to it. */
export function throwOnRead<T extends object>(object: T, name: keyof T, error: unknown): T {
  return Object.defineProperty(object, name, {
    get() {
      throw error
    },
    set(value) {
      Object.defineProperty(object, name, { value, writable: true })
    },
  })
}

/** Passes the document of a record, or its part `input`, through the model. */
function parsed<D extends object>(
  model: Model<D, unknown>,
  record: Record<D>,
  input: unknown = record.document,
): Record<D> {
  try {
    const document = apart(() => model.parse(input))
    const origin = originOf(record.document, document)
    if (origin !== undefined) RecordMark.setMissing(record, { model, ...origin })
    record.document = hasBigint(document) ? printable(document) : document
    return record
  } catch (error) {
    throw explained(error, record.collection, record.key)
  }
}

/** Adds the name of the record to an error of the model, and how to read the record. */
export function explained(error: unknown, collection: string, key: string): unknown {
  if (!(error instanceof Error)) return error
  const value =
    `${error.message}\nin the record "${key}" of "${collection}"; ` +
    'to read its stored fields, use the collection without a model'
  Reflect.defineProperty(error, 'message', { value, configurable: true, writable: true })
  return error
}

/** Checks the argument `model`. */
export function modelOf<T>(given: T): T {
  if (given === undefined || given === null || isModel(given)) return given ?? (undefined as T)
  throw invalid(`model must have a method parse, like an object type of zod; got ${typeof given}`)
}
