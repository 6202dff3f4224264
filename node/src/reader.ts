// Decodes responses: a sequence of CBOR items. Documents have their stored encoding (docs/internals/format/document.md), except
// that field names are replaced by shapes (`shapes.ts`), and most texts are cut from the segments that follow the items.
// `bindings/node/src/response.rs` encodes responses, and `texts.rs` their segments.

import { Float } from './float.js'
import { printable } from './json.js'
import { makerOf, put } from './shapes.js'
import { Timestamp } from './timestamp.js'

/**
 * Texts up to this length are decoded in JavaScript, which is faster than a native call. V8 copies substrings of up
 * to this length, so they do not keep the whole text of the page in memory.
 */
const SHORT = 12
/** Response sizes for which it is worth converting all bytes to one string. */
const PAGE_MIN = 4 << 10
const PAGE_MAX = 1 << 20
/** Size of the cache for names and repeated texts. It must be a power of two. */
const NAMES = 4096

/** Initial bytes that are unused in CBOR: a map with its shape, and a text in a segment. */
const SHAPE = 0xfc
const CUT = 0xfd

/** Cached names by a hash of their bytes, so that most names need no new string. */
const names: string[] = new Array(NAMES).fill('')

/** A response that is being decoded. */
export class Reader {
  #at = 0
  /** All items as Latin-1 characters, once a short text among them needs it. Empty if that is not worth it. */
  #all: string | undefined
  /** The current segment, the start of its next text, and the position of the next segment in `bytes`. */
  #segment = ''
  #cutAt = 0
  #segmentAt = 0
  #hasBigint = false
  readonly #start: number
  #isExact = false

  /** Reads the items in `bytes` from `start` to `end`. Their segments begin at `end`. */
  constructor(
    readonly bytes: Buffer,
    start: number,
    readonly end: number,
  ) {
    this.#at = this.#start = start
    this.#segmentAt = end
  }

  /** Number of bytes left. */
  get left(): number {
    return this.end - this.#at
  }

  /** Returns a reader that reads the same items again, and returns each whole float as a `Float`. */
  exact(): Reader {
    const reader = new Reader(this.bytes, this.#start, this.end)
    reader.#isExact = true
    return reader
  }

  /** Skips the next item if it is `null`. Returns whether it was. */
  skipNull(): boolean {
    if (this.bytes[this.#at] !== 0xf6) return false
    this.#at++
    return true
  }

  /** Reads a document. `JSON.stringify` can write it, even if it has a `bigint`. */
  document(): object {
    this.#hasBigint = false
    const document = this.value() as object
    return this.#hasBigint ? printable(document) : document
  }

  /** Reads the next item of any type. */
  value(): unknown {
    // This method is small, so that V8 inlines it into the function of each shape.
    const first = this.bytes[this.#at++] as number
    return first === CUT ? this.#cut() : this.#item(first)
  }

  #cut(): string {
    const length = this.bytes[this.#at++] as number
    if (this.#cutAt + length > this.#segment.length) this.#nextSegment()
    const start = this.#cutAt
    this.#cutAt = start + length
    return this.#segment.substring(start, start + length)
  }

  #nextSegment(): void {
    const start = this.#segmentAt + 2
    this.#segmentAt = start + uint16(this.bytes, start - 2)
    this.#segment = this.bytes.toString('utf8', start, this.#segmentAt)
    this.#cutAt = 0
  }

  #item(first: number): unknown {
    const info = first & 0x1f
    switch (first >> 5) {
      case 0:
        return this.#length(info)
      case 1: {
        const magnitude = this.#length(info)
        if (typeof magnitude === 'bigint') return -1n - magnitude
        const value = -1 - magnitude
        if (Number.isSafeInteger(value)) return value
        this.#hasBigint = true
        return BigInt(value)
      }
      case 2: {
        const length = this.#length(info) as number
        this.#at += length
        return Buffer.from(this.bytes.subarray(this.#at - length, this.#at))
      }
      case 3:
        return this.#text(this.#length(info) as number)
      case 4: {
        const length = this.#length(info) as number
        const items: unknown[] = new Array(length)
        for (let index = 0; index < length; index++) items[index] = this.value()
        return items
      }
      case 5:
        return this.#object(this.#length(info) as number)
      case 6:
        return this.#time()
      default:
        return this.#simple(first)
    }
  }

  /** Reads a text that probably occurred before, such as the name of a field or a collection. */
  name(): string {
    const length = this.#length((this.bytes[this.#at++] as number) & 0x1f) as number
    const { bytes } = this
    const start = this.#at
    const end = start + length
    let hash = length
    let bits = 0
    for (let at = start; at < end; at++) {
      const byte = bytes[at] as number
      hash = (hash * 31 + byte) & (NAMES - 1)
      bits |= byte
    }
    this.#at = end
    // Characters and bytes are identical only in ASCII.
    if (bits > 0x7f) return bytes.toString('utf8', start, end)
    const known = names[hash] as string
    if (known.length === length) {
      let index = 0
      while (index < length && known.charCodeAt(index) === bytes[start + index]) index++
      if (index === length) return known
    }
    const name = bytes.toString('latin1', start, end)
    names[hash] = name
    return name
  }

  #object(count: number): object {
    const object: Record<string, unknown> = {}
    for (let field = 0; field < count; field++) {
      const name = this.name()
      const value = this.value()
      put(object, name, value)
    }
    return object
  }

  #text(length: number): string {
    const start = this.#at
    const end = start + length
    this.#at = end
    const { bytes } = this
    if (length <= SHORT) {
      let bits = 0
      for (let at = start; at < end; at++) bits |= bytes[at] as number
      // Characters and bytes are identical only in ASCII.
      if (bits <= 0x7f) {
        const isPage = this.end >= PAGE_MIN && this.end <= PAGE_MAX
        this.#all ??= isPage ? bytes.toString('latin1', 0, this.end) : ''
        if (this.#all !== '') return this.#all.substring(start, end)
        let text = ''
        for (let at = start; at < end; at++) text += String.fromCharCode(bytes[at] as number)
        return text
      }
    }
    return bytes.toString('utf8', start, end)
  }

  /** Reads the argument of a head. Returns a `bigint` only if a number would not be exact. */
  #length(info: number): number | bigint {
    if (info < 24) return info
    const { bytes } = this
    const at = this.#at
    if (info === 24) {
      this.#at += 1
      return bytes[at] as number
    }
    if (info === 25) {
      this.#at += 2
      return uint16(bytes, at)
    }
    if (info === 26) {
      this.#at += 4
      return uint32(bytes, at)
    }
    this.#at += 8
    const value = uint32(bytes, at) * 0x1_0000_0000 + uint32(bytes, at + 4)
    if (Number.isSafeInteger(value)) return value
    this.#hasBigint = true
    return bytes.readBigUInt64BE(at)
  }

  /** Tag 1001: a map of seconds (1) and microseconds (-6). */
  #time(): Timestamp {
    // Skip the tag number, the head of the map and its first key.
    this.#at += 4
    const seconds = this.value() as number
    this.#at += 1
    const micros = this.value() as number
    const ms = Math.floor(micros / 1000)
    return new Timestamp(seconds * 1000 + ms, micros - ms * 1000)
  }

  #simple(first: number): unknown {
    const at = this.#at
    switch (first) {
      case 0xf4:
        return false
      case 0xf5:
        return true
      case 0xf9:
        this.#at += 2
        return this.#float(halfValue(uint16(this.bytes, at)))
      case SHAPE:
        this.#at += 2
        return makerOf(uint16(this.bytes, at))(this)
      case 0xfa:
        this.#at += 4
        return this.#float(this.bytes.readFloatBE(at))
      case 0xfb:
        this.#at += 8
        return this.#float(this.bytes.readDoubleBE(at))
      default:
        return null
    }
  }

  #float(value: number): number | Float {
    return this.#isExact && Number.isSafeInteger(value) ? new Float(value) : value
  }
}

/** Like `readUInt16BE`, without the checks of its argument. */
function uint16(bytes: Buffer, at: number): number {
  return ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
}

function uint32(bytes: Buffer, at: number): number {
  return uint16(bytes, at) * 0x1_0000 + uint16(bytes, at + 2)
}

/** Converts the bits of a half to a number, for which `Buffer` has no method. */
const halfView = new DataView(new ArrayBuffer(2))

function halfValue(half: number): number {
  halfView.setUint16(0, half)
  return halfView.getFloat16(0)
}
