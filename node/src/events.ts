// The items of feeds, and their commits.

import { invalid } from './errors.js'
import type { Reader } from './reader.js'
import { type Document, readRecord, type Record } from './records.js'
import { Timestamp } from './timestamp.js'

/** The place of an item in its feed. */
export interface FeedPlace {
  /** Opaque position. A feed with it as `after` continues with the next item. */
  cursor: string
  /** Whether this is the last item of its commit. */
  endsCommit: boolean
}

/** A record of a feed. */
export interface FeedRecord<D extends object = Document> extends Record<D>, FeedPlace {}

/** A record with its cursor. */
export interface Event<D extends object = Document> {
  record: Record<D>
  cursor: string
}

/** One step of a feed. It has either a `record` or a `removal`. */
export type FeedEvent<D extends object = Document> = FeedPlace &
  ({ record: FeedRecord<D>; removal?: undefined } | { record?: undefined; removal: Removal })

/** Records that have left the database. A copy must delete them too. */
export class Removal implements FeedPlace {
  readonly kind: 'erasure' | 'expiry' | 'drop' | 'purge'
  readonly collection: string
  /** The commit time of the removal. */
  readonly timestamp: Timestamp
  /** The authenticated user who requested it. */
  readonly actor: string | undefined
  /** The ranges of the records' `seq`, each with its first and its last one. */
  readonly positions: [first: number, last: number][]
  /** The keys whose newest revision is among them, unless the keys are personal. */
  readonly goneKeys: string[]
  /** Whether all records of the collection are gone. Both lists are then empty. */
  readonly isWholeCollection: boolean
  readonly cursor: string
  readonly endsCommit: boolean

  /** @internal */
  constructor(json: string, { cursor, endsCommit }: FeedPlace) {
    const fields = JSON.parse(json)
    this.kind = fields.kind
    this.collection = fields.collection
    this.timestamp = Timestamp.fromText(fields.timestamp)
    this.actor = fields.actor
    this.positions = fields.positions
    this.goneKeys = fields.gone_keys
    this.isWholeCollection = this.kind === 'drop' || this.kind === 'purge'
    this.cursor = cursor
    this.endsCommit = endsCommit
  }
}

// A loop that takes a removal for a record must not go on with `undefined`.
for (const name of ['key', 'seq', 'revision', 'document']) {
  Object.defineProperty(Removal.prototype, name, {
    get(this: Removal): never {
      throw new TypeError(
        `this item of the feed is a removal (${this.kind}), and has no ${name}; ` +
          'check item instanceof Removal, or loop over commits()',
      )
    },
  })
}

/** What one transaction or batch has changed in the collections of a feed. */
export interface Commit<D extends object = Document> {
  /** What it has removed. Apply them before the records. */
  removals: Removal[]
  /** What it has written. */
  records: FeedRecord<D>[]
  /** A feed with it as `after` continues with the next commit. */
  cursor: string
}

/** The commits of a feed with the items `T`. */
export type CommitOf<T> = Commit<
  T extends { record: FeedRecord<infer D> } ? D : T extends FeedRecord<infer D> ? D : never
>

/** Collects the items of a feed until their commit is complete. */
export class CommitBuilder<T> {
  #removals: Removal[] = []
  #records: FeedRecord[] = []

  /** Returns the commit if `given` is its last item. */
  add(given: T): CommitOf<T> | undefined {
    const event = given as FeedEvent
    const item = event.record ?? event.removal ?? (given as FeedRecord | Removal)
    if (item instanceof Removal) this.#removals.push(item)
    else this.#records.push(item)
    if (!item.endsCommit) return undefined
    const commit = { removals: this.#removals, records: this.#records, cursor: item.cursor }
    this.#removals = []
    this.#records = []
    return commit as CommitOf<T>
  }

  /** Fails if the feed has ended within a commit. */
  finish(): void {
    if (this.#removals.length + this.#records.length === 0) return
    throw invalid('limit ends the changes within a commit; leave it out, and end the loop instead')
  }
}

/** A property that comparisons and JSON do not see. */
function unlisted(value: unknown): PropertyDescriptor {
  return { value, writable: true, configurable: true }
}

/** Reads an event of a feed. The place of its record is not enumerable, so the record equals the one that `get` returns. */
export function readEvent<D extends object>(answer: Reader): FeedEvent<D> {
  const cursor = answer.value() as string
  const endsCommit = answer.value() as boolean
  const removal = answer.value() as string | null
  if (removal !== null) {
    return { removal: new Removal(removal, { cursor, endsCommit }), cursor, endsCommit }
  }
  const record = readRecord<D>(answer) as FeedRecord<D>
  Object.defineProperties(record, { cursor: unlisted(cursor), endsCommit: unlisted(endsCommit) })
  return { record, cursor, endsCommit }
}

/** Returns the item of `Collection.changes` for an event. Its cursor is enumerable. */
export function itemOf<D extends object>(event: FeedEvent<D>): FeedRecord<D> | Removal {
  return event.removal ?? Object.defineProperty(event.record, 'cursor', { enumerable: true })
}
