// Decodes the answers of the native part: CBOR in the canonical encoding of documents (docs/internals/format/document.md). The
// values are those that `blockdb` returns (`node/src/reader.ts`), but bytes are a `Uint8Array`.

import { Timestamp } from '../../src/timestamp.js'

// A text can begin with a byte-order mark, which belongs to the text.
const texts = new TextDecoder('utf-8', { ignoreBOM: true })

export class Decoder {
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  }

  /** Reads the next item with everything it contains. */
  value(): unknown {
    const first = this.#bytes[this.#at++] as number
    const info = first & 0x1f
    switch (first >> 5) {
      case 0:
        return this.#argument(info)
      case 1: {
        const magnitude = BigInt(this.#argument(info))
        const value = Number(-1n - magnitude)
        return Number.isSafeInteger(value) ? value : -1n - magnitude
      }
      case 2:
        return this.#take(info).slice()
      case 3:
        return texts.decode(this.#take(info))
      case 4:
        return this.#items(info, () => this.value())
      case 5:
        // Unlike an assignment, this makes a field of any name, also of `__proto__`.
        return Object.fromEntries(this.#items(info, () => [this.value(), this.value()]))
      case 6:
        return this.#time(info)
      default:
        return this.#simple(info)
    }
  }

  #items<T>(info: number, read: () => T): T[] {
    const items: T[] = []
    for (let left = Number(this.#argument(info)); left > 0; left--) items.push(read())
    return items
  }

  #take(info: number): Uint8Array {
    const length = Number(this.#argument(info))
    this.#at += length
    return this.#bytes.subarray(this.#at - length, this.#at)
  }

  /** Reads the argument of a head (RFC 8949, 3). Returns a `bigint` only if a number would not be exact. */
  #argument(info: number): number | bigint {
    if (info < 24) return info
    const at = this.#at
    this.#at += 1 << (info - 24)
    if (info === 24) return this.#view.getUint8(at)
    if (info === 25) return this.#view.getUint16(at)
    if (info === 26) return this.#view.getUint32(at)
    const value = this.#view.getBigUint64(at)
    return value <= Number.MAX_SAFE_INTEGER ? Number(value) : value
  }

  /** Reads the only tag of documents, 1001: a map of seconds (1) and microseconds (-6). */
  #time(info: number): Timestamp {
    this.#argument(info)
    const time = this.value() as { [part: string]: number }
    const [seconds, micros] = [time['1'] as number, time['-6'] as number]
    const ms = Math.floor(micros / 1000)
    return new Timestamp(seconds * 1000 + ms, micros - ms * 1000)
  }

  #simple(info: number): unknown {
    const at = this.#at
    if (info === 20 || info === 21) return info === 21
    if (info < 25) return null
    this.#at += 1 << (info - 24)
    if (info === 25) return halfValue(this.#view.getUint16(at))
    return info === 26 ? this.#view.getFloat32(at) : this.#view.getFloat64(at)
  }
}

/** Converts a number of 16 bits (IEEE 754 binary16). */
function halfValue(half: number): number {
  const [exponent, fraction] = [(half >> 10) & 0x1f, half & 0x3ff]
  const sign = half & 0x8000 ? -1 : 1
  if (exponent === 0x1f) return fraction === 0 ? sign * Infinity : NaN
  if (exponent === 0) return sign * fraction * 2 ** -24
  return sign * (1 + fraction / 1024) * 2 ** (exponent - 15)
}
