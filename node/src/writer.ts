// Encodes requests: a sequence of CBOR items. Documents get their canonical encoding (docs/internals/format/document.md), so
// they are encoded only once, and these bytes are stored and hashed. `bindings/node/src/request.rs` decodes requests.

import { types } from 'node:util'
import { BlockDBError } from './errors.js'
import { Float } from './float.js'
import { toJSON } from './json.js'
import { Timestamp } from './timestamp.js'

const DOCUMENT_BYTES_MAX = 16 << 20
const DOCUMENT_DEPTH_MAX = 100
const INT_MIN = -(2n ** 63n)
const INT_MAX = 2n ** 63n - 1n

// Major types of CBOR, in the upper bits of an item's initial byte.
const POSITIVE = 0x00
const NEGATIVE = 0x20
const BYTES = 0x40
const TEXT = 0x60
const ARRAY = 0x80
const MAP = 0xa0

/** Texts up to this length are encoded in JavaScript, which is faster than a native call. */
const SHORT = 32
/** The cache key of field orders is the first field name of an object. These limit the keys, and the orders of each. */
const SHAPES_MAX = 1000
const SHAPES_OF_NAME_MAX = 8

/** The field names of an object in their original order and in canonical order. */
interface Shape {
  names: string[]
  ordered: string[]
}

const shapes = new Map<string, Shape[]>()

/** Marks an argument that is encoded as a document. */
export class Encoded {
  /**
   * In a filter, `undefined` fields are an error. `place` identifies the document in error messages if there are
   * several.
   */
  constructor(
    readonly value: unknown,
    readonly isFilter = false,
    readonly place = '',
  ) {}
}

/** The types of arguments. */
export type Argument =
  string | number | boolean | null | undefined | string[] | Uint8Array | Encoded | Encoded[]

/**
 * The reason why a value cannot be stored. The path is built only while the error is thrown, so successful calls have
 * no cost.
 */
class Refusal {
  path = ''

  constructor(
    readonly what: string,
    readonly code: 'invalid_argument' | 'too_large' = 'invalid_argument',
  ) {}

  under(segment: string | number): this {
    this.path = this.path === '' ? String(segment) : `${segment}.${this.path}`
    return this
  }

  error(place: string): BlockDBError {
    const field = this.path === '' ? '' : `field ${this.path}: `
    return new BlockDBError(this.code, place + field + this.what)
  }
}

/** A request: the first `length` of these bytes. */
export interface Written {
  bytes: Buffer
  length: number
}

/** Encodes a request. Its buffer is reused for the next one. */
export class Writer {
  #bytes = Buffer.allocUnsafeSlow(64 << 10)
  #at = 0
  /** Start of the current document. */
  #start = 0
  #isFilter = false

  /** Starts a new request. */
  begin(): this {
    this.#at = this.#start = 0
    // Do not keep the memory of a single large request.
    if (this.#bytes.length > 1 << 20) this.#bytes = Buffer.allocUnsafeSlow(64 << 10)
    return this
  }

  /** Number of bytes written so far. */
  get length(): number {
    return this.#at
  }

  /** The encoded request. It is valid until the next one starts. */
  get written(): Written {
    return { bytes: this.#bytes, length: this.#at }
  }

  /** Removes everything after `length`. */
  cut(length: number): void {
    this.#at = length
  }

  /** Encodes an argument. Throws `invalid_argument` or `too_large` if this is impossible. */
  put(argument: Argument): this {
    try {
      this.#put(argument)
      return this
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
      throw error.error(argument instanceof Encoded ? argument.place : '')
    }
  }

  #put(argument: Argument): void {
    if (argument === undefined || argument === null) return this.#byte(0xf6)
    if (typeof argument === 'string') return this.#text(argument)
    if (typeof argument === 'boolean') return this.#byte(argument ? 0xf5 : 0xf4)
    if (typeof argument === 'number') return this.#number(argument)
    if (argument instanceof Encoded) return this.#document(argument)
    if (types.isUint8Array(argument)) return this.#binary(argument)
    if (!Array.isArray(argument)) throw new Refusal(`an argument cannot be a ${named(argument)}`)
    this.#head(ARRAY, argument.length)
    for (const item of argument) {
      if (item instanceof Encoded) this.#document(item)
      else this.#text(item)
    }
  }

  /**
   * Writes a byte string with the canonical encoding of an object. Its head has a fixed size, because the length is
   * not known yet.
   */
  #document({ value, isFilter }: Encoded): void {
    this.#room(5)
    const head = this.#at
    this.#start = this.#at += 5
    this.#isFilter = isFilter
    if (
      typeof value !== 'object' ||
      value === null ||
      Array.isArray(value) ||
      types.isDate(value) ||
      ArrayBuffer.isView(value)
    ) {
      throw new Refusal(`a document must be an object with named fields, found ${named(value)}`)
    }
    this.#object(value as Record<string, unknown>, 1)
    const length = this.#at - this.#start
    checkSize(length)
    this.#bytes[head] = BYTES | 26
    this.#bytes.writeUInt32BE(length, head + 1)
  }

  #value(value: unknown, depth: number): void {
    switch (typeof value) {
      case 'string':
        return this.#text(value)
      case 'number':
        return this.#number(value)
      case 'boolean':
        return this.#byte(value ? 0xf5 : 0xf4)
      case 'bigint':
        return this.#bigint(value)
      case 'object':
        if (value === null) return this.#byte(0xf6)
        if (Array.isArray(value)) return this.#array(value, depth + 1)
        return this.#object(value as Record<string, unknown>, depth + 1)
      default:
        throw new Refusal(advice(value))
    }
  }

  #array(items: unknown[], depth: number): void {
    checkDepth(depth)
    this.#head(ARRAY, items.length)
    let index = 0
    try {
      for (; index < items.length; index++) this.#value(items[index], depth)
    } catch (error) {
      throw error instanceof Refusal ? error.under(index) : error
    }
  }

  #object(object: Record<string, unknown>, depth: number): void {
    const prototype = Object.getPrototypeOf(object)
    if (prototype !== Object.prototype && prototype !== null && this.#special(object)) return
    checkDepth(depth)
    const ordered = orderOf(object)
    const head = this.#at
    let count = ordered.length
    this.#head(MAP, count)
    const fields = this.#at
    let name = ''
    try {
      for (name of ordered) {
        // A getter runs only once.
        const value = object[name]
        if (value !== undefined) {
          this.#text(name)
          this.#value(value, depth)
        } else if (this.#isFilter) {
          throw new Refusal('it is undefined, and without it the filter would match more')
        } else count--
      }
    } catch (error) {
      throw error instanceof Refusal ? error.under(name) : error
    }
    if (count === ordered.length) return
    // The head of fewer fields can be shorter. It is written after them, and then moved to their front.
    const end = this.#at
    this.#head(MAP, count)
    const first = head + this.#at - end
    this.#bytes.copyWithin(head, end, this.#at).copyWithin(first, fields, end)
    this.#at = first + end - fields
  }

  /**
   * Writes objects that represent a single value, such as a date. Returns false for ordinary objects with fields. The
   * check uses the type and not the constructor, because objects may come from another realm, for example in test
   * runners.
   */
  #special(object: object): boolean {
    if (types.isDate(object)) {
      this.#time(object)
    } else if (object instanceof Float) {
      this.#float(object.valueOf())
    } else if (types.isUint8Array(object)) {
      checkSize(object.length)
      this.#binary(object)
    } else if (types.isAnyArrayBuffer(object)) {
      checkSize(object.byteLength)
      this.#binary(new Uint8Array(object))
    } else if (
      Object.prototype.toString.call(object) !== '[object Object]' ||
      ('toJSON' in object && object.toJSON !== toJSON)
    ) {
      throw new Refusal(advice(object))
    } else {
      return false
    }
    return true
  }

  #time(time: Date): void {
    const ms = time.getTime()
    if (Number.isNaN(ms)) throw new Refusal('the date is invalid')
    const seconds = Math.floor(ms / 1000)
    const beyond = time instanceof Timestamp ? time.microsBeyondMs : 0
    if (seconds < -62_167_219_200 || seconds >= 253_402_300_800) {
      throw new Refusal('the date is outside the years 0 to 9999')
    }
    this.#head(0xc0, 1001)
    this.#byte(0xa2)
    this.#byte(0x01)
    this.#number(seconds)
    this.#byte(0x25)
    this.#number((ms - seconds * 1000) * 1000 + beyond)
  }

  #byte(byte: number): void {
    if (this.#at === this.#bytes.length) this.#room(1)
    this.#bytes[this.#at++] = byte
  }

  /** Ensures space for `count` more bytes. */
  #room(count: number): void {
    const needed = this.#at + count
    if (needed <= this.#bytes.length) return
    // Check the limit before allocating memory for a document that is too large.
    checkSize(this.#at - this.#start)
    const larger = Buffer.allocUnsafeSlow(Math.max(needed, this.#bytes.length * 2))
    this.#bytes.copy(larger, 0, 0, this.#at)
    this.#bytes = larger
  }

  #head(major: number, length: number): void {
    this.#room(9)
    this.#at = putHead(this.#bytes, this.#at, major, length)
  }

  #number(value: number): void {
    if (Number.isSafeInteger(value)) {
      return value < 0 ? this.#head(NEGATIVE, -1 - value) : this.#head(POSITIVE, value)
    }
    if (!Number.isFinite(value))
      throw new Refusal(`${value} is not a number that a document can hold`)
    this.#float(value)
  }

  #float(value: number): void {
    this.#room(9)
    this.#at = putFloat(this.#bytes, this.#at, value)
  }

  #bigint(value: bigint): void {
    if (value < INT_MIN || value > INT_MAX) {
      throw new Refusal('an integer beyond 64 bits signed; write it as a string')
    }
    const magnitude = value < 0n ? -1n - value : value
    const major = value < 0n ? NEGATIVE : POSITIVE
    if (magnitude <= 0xffff_ffffn) return this.#head(major, Number(magnitude))
    this.#room(9)
    this.#bytes[this.#at] = major | 27
    this.#bytes.writeBigUInt64BE(magnitude, this.#at + 1)
    this.#at += 9
  }

  #binary(bytes: Uint8Array): void {
    this.#head(BYTES, bytes.length)
    this.#room(bytes.length)
    this.#bytes.set(bytes, this.#at)
    this.#at += bytes.length
  }

  #text(text: string): void {
    if (typeof text !== 'string') throw new Refusal(`expected a string, found ${named(text)}`)
    const length = text.length
    checkSize(length)
    // Maximum length of the text in UTF-8, with its head.
    this.#room(length * 3 + 9)
    const bytes = this.#bytes
    if (length < SHORT) {
      let at = this.#at + (length < 24 ? 1 : 2)
      let index = 0
      for (; index < length; index++) {
        const code = text.charCodeAt(index)
        if (code > 0x7f) break
        bytes[at++] = code
      }
      if (index === length) {
        putHead(bytes, this.#at, TEXT, length)
        this.#at = at
        return
      }
    }
    // The text is written after a head for its length in ASCII, and moved if the UTF-8 text is longer.
    const start = this.#at + headBytes(length)
    const written = bytes.write(text, start)
    if (written !== length) {
      if (!text.isWellFormed())
        throw new Refusal('the text has half of a surrogate pair, which is not a character')
      bytes.copyWithin(this.#at + headBytes(written), start, start + written)
    }
    this.#at = putHead(bytes, this.#at, TEXT, written) + written
  }
}

function checkSize(length: number): void {
  if (length > DOCUMENT_BYTES_MAX) {
    const what = `the size of a document in bytes is limited to ${DOCUMENT_BYTES_MAX}, found ${length}`
    throw new Refusal(what, 'too_large')
  }
}

function checkDepth(depth: number): void {
  if (depth > DOCUMENT_DEPTH_MAX) {
    const what = `the nesting of a document is limited to ${DOCUMENT_DEPTH_MAX} levels`
    throw new Refusal(what, 'too_large')
  }
}

/** Returns the field names of an object in canonical order: shorter names first, then by their bytes. */
function orderOf(object: object): string[] {
  const names = Object.keys(object)
  if (names.length < 2 && names[0] !== '$binary' && names[0] !== '$timestamp') return names
  const first = names[0] as string
  const known = shapes.get(first) ?? []
  for (const shape of known) if (isSame(shape.names, names)) return shape.ordered
  for (const name of names) {
    if (name === '$binary' || name === '$timestamp') {
      throw new Refusal('the name is reserved; use a Buffer or a Date').under(name)
    }
  }
  const encoded = names.map(name => ({ name, bytes: Buffer.from(name) }))
  encoded.sort((a, b) => a.bytes.length - b.bytes.length || Buffer.compare(a.bytes, b.bytes))
  const ordered = encoded.map(({ name }) => name)
  if (shapes.size >= SHAPES_MAX) shapes.clear()
  shapes.set(first, [{ names, ordered }, ...known].slice(0, SHAPES_OF_NAME_MAX))
  return ordered
}

function isSame(a: string[], b: string[]): boolean {
  if (a.length !== b.length) return false
  for (let index = 0; index < a.length; index++) if (a[index] !== b[index]) return false
  return true
}

function headBytes(length: number): number {
  return length < 24 ? 1 : length < 0x100 ? 2 : length < 0x1_0000 ? 3 : 5
}

function putHead(bytes: Buffer, at: number, major: number, value: number): number {
  if (value < 24) {
    bytes[at] = major | value
    return at + 1
  }
  if (value < 0x100) {
    bytes[at] = major | 24
    bytes[at + 1] = value
    return at + 2
  }
  if (value < 0x1_0000) {
    bytes[at] = major | 25
    bytes[at + 1] = value >> 8
    bytes[at + 2] = value & 0xff
    return at + 3
  }
  if (value < 0x1_0000_0000) {
    bytes[at] = major | 26
    return bytes.writeUInt32BE(value, at + 1)
  }
  bytes[at] = major | 27
  bytes.writeUInt32BE(Math.floor(value / 0x1_0000_0000), at + 1)
  return bytes.writeUInt32BE(value >>> 0, at + 5)
}

/** Converts a number to the bits of a half, for which `Buffer` has no method. */
const halfView = new DataView(new ArrayBuffer(2))

/** Writes the shortest of half, single and double precision that represents the value exactly. */
function putFloat(bytes: Buffer, at: number, value: number): number {
  if (Math.fround(value) !== value) {
    bytes[at] = 0xfb
    return bytes.writeDoubleBE(value, at + 1)
  }
  if (Math.f16round(value) !== value) {
    bytes[at] = 0xfa
    return bytes.writeFloatBE(value, at + 1)
  }
  bytes[at] = 0xf9
  halfView.setFloat16(0, value)
  return bytes.writeUInt16BE(halfView.getUint16(0), at + 1)
}

function named(value: unknown): string {
  if (value === null || value === undefined) return String(value)
  return typeof value === 'object' ? (value.constructor?.name ?? 'object') : typeof value
}

/** Suggests a replacement for a value that cannot be stored. */
function advice(value: unknown): string {
  if (value === undefined) return 'undefined cannot stand in an array; write null'
  if (types.isMap(value)) return 'a Map is not a document value; write Object.fromEntries(map)'
  if (types.isSet(value)) return 'a Set is not a document value; write [...set]'
  if (typeof value === 'function' || typeof value === 'symbol') {
    return `a ${typeof value} is not a document value; leave it out`
  }
  return `a ${named(value)} is not a document value; write it as a string, a number or an object`
}
