// Schemas of the caller that describe documents, such as object types of zod.

import { isDeepStrictEqual } from 'node:util'
import { invalid } from './errors.js'
import { printable } from './json.js'
import { apart } from './line.js'
import { Reader } from './reader.js'
import { readRecord, type Record } from './records.js'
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

/** Returns the document to write. Throws unless the model reads the same document from what would be stored. */
export function documentOf(model: Model<object, unknown> | undefined, given: unknown): unknown {
  if (model === undefined) return given
  const document = model.parse(given)
  const stored = asStored(document)
  let read: object
  try {
    // `parse` may change its argument.
    read = model.parse(asStored(document))
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error)
    throw invalid(
      'the model cannot read its own result. It must not change types, and integers up to 2^53 are read as numbers, ' +
        `so use z.coerce.bigint() for a bigint: ${reason}`,
    )
  }
  if (isDeepStrictEqual(asStored(read), stored)) return document
  throw invalid(
    'the model changes its own result, so each read would return other values than were stored; convert the values ' +
      'before you write them, and let the model only check them',
  )
}

/** Returns the function that reads records with documents of this model. */
export function modelled<D extends object>(
  model: Model<D, unknown> | undefined,
): (answer: Reader) => Record<D> | null {
  if (model === undefined) return readRecord<D>
  return answer => {
    const record = readRecord<D>(answer)
    return record && parsed(model, record)
  }
}

/** Passes the document of a record through the model. An error of the model gets the name of the record. */
export function parsed<D extends object>(model: Model<D, unknown>, record: Record<D>): Record<D> {
  try {
    record.document = printable(apart(() => model.parse(record.document)))
    return record
  } catch (error) {
    if (error instanceof Error) {
      const value = `${error.message}\nin the record "${record.key}" of "${record.collection}"`
      Reflect.defineProperty(error, 'message', { value, configurable: true, writable: true })
    }
    throw error
  }
}

/** Checks the argument `model`. */
export function modelOf<T>(given: T): T {
  if (given === undefined || given === null || isModel(given)) return given ?? (undefined as T)
  throw invalid(`model must have a method parse, like an object type of zod; got ${typeof given}`)
}
