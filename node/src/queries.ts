// Filters, key ranges and places of queries, and their encoding as arguments of a request.

import { checkOptions, limitOf, namesOf, optionalWholeOf } from './arguments.js'
import { invalid } from './errors.js'
import type { Reader } from './reader.js'
import type { Document, Record } from './records.js'
import { Timestamp } from './timestamp.js'
import { type Argument, Encoded } from './writer.js'

/** Values without fields of their own. */
type Leaf = string | number | bigint | boolean | Date | Uint8Array | readonly unknown[]

/** The type of the elements of an array, or else the type itself. */
type ElementOf<V> = V extends readonly (infer Element)[] ? Element : V

/** The objects in which a path continues: the value itself, or the elements of an array. */
type Objects<V> = Exclude<Extract<ElementOf<V>, object>, Leaf>

/** The dotted paths of a document, up to five levels deep. `Depth` counts the levels. */
type Path<D, Depth extends 0[] = []> = D extends unknown ? OwnPath<D, Depth> : never

/** The paths of one member of a union. */
type OwnPath<D, Depth extends 0[]> = string extends keyof D
  ? string
  : Depth['length'] extends 5
    ? string
    : {
        [K in keyof D & string]: unknown extends ElementOf<D[K]>
          ? K | `${K}.${string}`
          : [Objects<D[K]>] extends [never]
            ? K
            : K | `${K}.${Path<Objects<D[K]>, [...Depth, 0]>}`
      }[keyof D & string]

/** A field that is read as an amount, as a time or as characters. */
type Read<P> = P extends string ? `$${'number' | 'time' | 'text'}(${P})` : never

/** A field of the record itself. */
type RecordField = '$key' | '$seq' | '$time' | '$actor' | '$revision' | '$transaction'

/** A field of a document or of the record itself. Documents without a type can have any field. */
export type Field<D extends object = Document> = string extends keyof D
  ? string
  : Path<D> | Read<Path<D>> | RecordField

/** Whether `Depth` has counted as many arrays within each other as are checked. A type for JSON has no last one. */
type IsDeepest<Depth extends 0[]> = Depth['length'] extends 3 ? true : false

/** The type of the value at a path. */
type At<D, P, Depth extends 0[] = []> = unknown extends D
  ? unknown
  : D extends readonly (infer Element)[]
    ? IsDeepest<Depth> extends true
      ? unknown
      : At<Element, P, [...Depth, 0]>
    : P extends keyof D
      ? D[P]
      : P extends `${infer Name extends keyof D & string}.${infer Rest}`
        ? At<D[Name], Rest>
        : never

/** The type of the value of a field of a document or of the record itself. */
type ValueOf<D, F> = F extends '$key' | '$actor' | '$transaction' | `$text(${string})`
  ? string
  : F extends '$seq' | '$revision' | `$number(${string})`
    ? number
    : F extends '$time' | `$time(${string})`
      ? Date
      : At<D, F>

/** Whether `V` has any number of texts, like `string` and `-${string}`, and unlike a literal. */
type IsOpen<V extends string> = {} extends { [Member in V]: 0 } ? true : false

/**
 * The members of `S` that are not literals. A call infers `S` from the texts in its argument. So the compiler checks
 * literals, and accepts a text that is only known at run time.
 */
type Unchecked<S> = S extends string ? (IsOpen<S> extends true ? S : never) : never

/** The texts that a field of the type `V` can equal: the members of a union or an enum, and otherwise all. */
type Text<V extends string, S> = IsOpen<V> extends true ? string | Date : `${V}` | V | Unchecked<S>

/** An amount with any number of digits. */
type Decimal = { $decimal: string }

/** The values that a field of the type `V` can equal. An array also matches each of its elements. */
type Operand<V, S, Depth extends 0[] = []> = V extends string
  ? Text<V, S> | Decimal
  : V extends Date
    ? string | Date
    : V extends number | bigint
      ? number | bigint | Decimal | Date
      : V extends boolean
        ? boolean
        : V extends readonly (infer Element)[]
          ? readonly unknown[] | ElementOperand<Element, S, Depth>
          : V extends object
            ? object
            : null

type ElementOperand<V, S, Depth extends 0[]> = unknown extends V
  ? unknown
  : IsDeepest<Depth> extends true
    ? unknown
    : Operand<V, S, [...Depth, 0]>

/** The limits of a range. A number also matches decimal text, and a date also matches times in texts and numbers. */
type Limit<V, Depth extends 0[] = []> = V extends string
  ? string | number | bigint | Decimal | Date
  : V extends readonly (infer Element)[]
    ? IsDeepest<Depth> extends true
      ? unknown
      : Limit<Element, [...Depth, 0]>
    : unknown extends V
      ? unknown
      : Operand<V, string>

/** The condition for a field of the type `V`. */
type Condition<V, S> = [V] extends [never]
  ? unknown
  : unknown extends V
    ? unknown
    : Operand<V, S> | null | Operators<V, S>

interface Operators<V, S> {
  $eq?: Operand<V, S> | null
  $ne?: Operand<V, S> | null
  $in?: readonly (Operand<V, S> | null)[]
  $nin?: readonly (Operand<V, S> | null)[]
  $gt?: Limit<V> | null
  $gte?: Limit<V> | null
  $lt?: Limit<V> | null
  $lte?: Limit<V> | null
  $exists?: boolean
  $prefix?: string
  $contains?: string
  $icontains?: string
  $regex?: string
  $cidr?: string | readonly string[]
  $words?: string | object
  $elemMatch?: object
  $not?: Operators<V, S>
}

/** A document of which a query has chosen some fields. */
export type Part<D> =
  D extends Exclude<Leaf, readonly unknown[]>
    ? D
    : D extends readonly (infer Element)[]
      ? Part<Element>[]
      : string extends keyof D
        ? D
        : { [K in keyof D]?: Part<D[K]> }

/** The conditions of a query, for example `{ user: 'u1', size: { $gte: 1000 } }`; see `docs/guides/queries.md`. */
export type Filter<D extends object = Document, S = string> = string extends keyof D
  ? { [fieldOrOperator: string]: unknown }
  : { [F in Field<D>]?: Condition<ValueOf<D, F>, S> } & {
      /** Words that the document contains in any field; see `docs/guides/search.md`. */
      $words?: string | object
      /** The time zone in which the days of the filter begin, such as `Europe/Zurich`. */
      $zone?: string
      $and?: Filter<D, S>[]
      $or?: Filter<D, S>[]
      $not?: Filter<D, S>
    }

/**
 * A position in a log: a sequence number, a time or a string. Strings are the `cursor` of an event, or number and
 * time of a record (`17@2026-01-31T12:00:00.000000Z`). These also identify the log: with another log, they are
 * rejected with `precondition_failed`. A plain number may refer to another record after a restore.
 */
export type Place = number | bigint | Date | string

/** The moment whose state is read. By default it is the present. */
export interface Moment {
  /** Read the state at this time (RFC 3339 or a `Date`). */
  asOf?: Date | string
  /** Read the state after the record with this sequence number. */
  asOfSeq?: number
}

/** The records that a query searches. */
export interface SearchOptions extends Moment {
  /** Search all revisions of each key, not only the newest one. */
  allRevisions?: boolean
}

/** The key range of a scan. */
export interface ScanOptions extends Moment {
  /** Common prefix of the keys. */
  prefix?: string
  /** The first key. */
  start?: string
  /** End of the range; this key is excluded. */
  end?: string
  limit?: number
  /** Return records in descending order. */
  reverse?: boolean
}

/** A field to sort by. A leading `-` sorts in descending order. `RecordField` is for code with a generic `D`. */
export type Order<D extends object = Document> =
  Field<D> | `-${Field<D>}` | RecordField | `-${RecordField}`

/** A field of an index. `keyof` is for code with a generic `D`. A name with a backslash is not checked. */
type IndexField<D extends object, S> =
  | (keyof D & string)
  | `-${keyof D & string}`
  | Exclude<Order<D>, `${'' | '-'}$${'key' | 'seq' | 'time' | 'revision' | 'transaction'}`>
  | '$words'
  | `$words(${Path<D>})`
  | `${string}\\${string}`
  | Unchecked<S>

type Trimmed<T> = T extends ` ${infer Rest}`
  ? Trimmed<Rest>
  : T extends `${infer Rest} `
    ? Trimmed<Rest>
    : T

/** The names in a text with commas. */
type Names<T> = T extends `${infer Name},${infer Rest}` ? Trimmed<Name> | Names<Rest> : Trimmed<T>

/**
 * The members of `J` that are fields of an index with commas between them. A call infers `J` through the template, so
 * only from texts. `S` is also inferred from the arrays and objects of other indexes, and then lacks some of the texts.
 */
type Joined<D extends object, J> = J extends `${string},${string}`
  ? [Names<J>] extends [IndexField<D, Names<J>>]
    ? `${J}`
    : never
  : never

/** A call with an explicit type argument does not infer `S`. Only the first name of a text can then be checked. */
type JoinedWithoutInference<D extends object, S> = [S] extends [never]
  ? `${IndexField<D, never>},${string}`
  : never

/** The fields of an index, in an array or separated by commas. A leading `-` sorts in descending order. */
export type IndexFields<D extends object = Document, S = string, J = S> =
  IndexField<D, S> | Joined<D, J> | JoinedWithoutInference<D, S> | readonly IndexField<D, S>[]

/** The field of a document that contains its key. */
export type KeyField<D extends object = Document, S = string> =
  (keyof D & string) | Path<D> | `${string}\\${string}` | Unchecked<S>

/** Sort order, fields and range of a query. */
export interface FindOptions<D extends object = Document> extends SearchOptions {
  /** Fields to sort by. A leading `-` sorts in descending order. Without `sort`, the order is unspecified. */
  sort?: Order<D> | Order<D>[]
  /** Return only these fields of each document. */
  fields?: Field<D> | Field<D>[]
  /** The number of records to omit at the beginning. They are still read, so use the cursors of `page` for many. */
  skip?: number
  limit?: number
}

/** A page of a query result. */
export interface Page<D extends object> {
  records: Record<D>[]
  /** Cursor for the next page; `null` after the last page. */
  nextCursor: string | null
}

type GroupField<D extends object> = Field<D> | `$each(${Path<D>})`

/** The groups of `aggregate`, and the values of each group. */
export interface AggregateOptions<D extends object = Document, S = string> extends SearchOptions {
  /** Use only records that match this filter. */
  filter?: Filter<D, S>
  /** Records with equal values in these fields form a group. `$each(tags)` forms one for each element of an array. */
  by?: GroupField<D> | GroupField<D>[]
  /** Also form a group for each period of time. */
  per?: 'minute' | 'hour' | 'day' | 'week' | 'month' | 'year'
  /** The field with the time for `per`. By default it is `$time`, the commit time. */
  time?: Field<D>
  /** The time zone in which periods begin, such as `Europe/Zurich`. By default it is `UTC`. */
  timeZone?: string
  sum?: Field<D> | Field<D>[]
  min?: Field<D> | Field<D>[]
  max?: Field<D> | Field<D>[]
  avg?: Field<D> | Field<D>[]
  /** Count the different values of these fields. */
  distinct?: Field<D> | Field<D>[]
  /** Values of the result to sort by, such as `-count`, `by.user` or `sum.cents`. */
  sort?: string | string[]
  /** The maximum number of groups. */
  limit?: number
}

/** A group of records. Fields are nested as in documents. */
export interface Group {
  /** The values that all records of the group have. */
  by?: Document
  /** The period: `2026`, `2026-01`, `2026-01-05` (for a week its Monday) or `2026-01-05T13:00:00+01:00`. */
  time?: string | null
  /** Number of records. */
  count: number
  sum?: Document
  min?: Document
  max?: Document
  avg?: Document
  /** Number of different values. */
  distinct?: Document
}

/** @internal `second` is a further argument of the caller. */
export function aggregateArguments(options: AggregateOptions<any>, second: unknown): Argument[] {
  if (second) throw invalid('aggregate has one argument; write aggregate({ filter, by, sum })')
  const lists = ['by', 'sum', 'min', 'max', 'avg', 'distinct', 'sort'] as const
  checkOptions(options, 'filter', 'per', 'time', 'timeZone', 'limit', ...SEARCH, ...lists)
  const { filter = {}, per = null, time = null, timeZone = null, limit } = options
  const given = lists.map(name => [name, namesOf(name, options[name]) ?? []])
  const query = { filter, per, time, time_zone: timeZone, limit: limitOf(limit) ?? null }
  const moment = { as_of: placeOf(endOf(options.asOf)) ?? null, as_of_seq: options.asOfSeq ?? null }
  const revisions = { all_revisions: options.allRevisions ?? false }
  return [new Encoded({ ...query, ...moment, ...revisions, ...Object.fromEntries(given) }, true)]
}

/** @internal */
export function readGroups(answer: Reader): Group[] {
  const groups: Group[] = []
  while (answer.left > 0) groups.push(answer.document() as Group)
  return groups
}

/** @internal */
export function scanArguments(options: ScanOptions, limit = options.limit): Argument[] {
  checkOptions(options, 'prefix', 'start', 'end', 'limit', 'reverse', ...MOMENT)
  const { prefix, start, end, reverse } = options
  return [prefix, start, end, reverse, limitOf(limit), momentOf(options)]
}

/** @internal */
export function findArguments(
  filter: object,
  options: FindOptions<any>,
  limit = options.limit,
): Argument[] {
  if ((options as { cursor?: unknown }).cursor) {
    throw invalid('only page takes a cursor; write page(filter, { limit, cursor })')
  }
  checkOptions(options, 'sort', 'fields', 'skip', 'limit', ...SEARCH)
  const { sort, fields } = options
  return [
    new Encoded(filter, true),
    namesOf('sort', sort),
    namesOf('fields', fields),
    optionalWholeOf('skip', options.skip),
    limitOf(limit),
    momentOf(options),
    options.allRevisions,
  ]
}

/** @internal The names of the options in `Moment`. */
export const MOMENT = ['asOf', 'asOfSeq']

/** @internal The names of the options in `SearchOptions`. */
export const SEARCH = [...MOMENT, 'allRevisions']

/** @internal */
export function momentOf({ asOf, asOfSeq }: Moment): string | undefined {
  if (asOf !== undefined && asOfSeq !== undefined)
    throw invalid('asOf and asOfSeq are both given; use only one of them')
  return placeOf(endOf(asOf) ?? asOfSeq)
}

/** A plain `Date` includes its whole millisecond, so that `new Date()` includes the caller's last write. */
function endOf(time: Date | string | undefined): Date | string | undefined {
  const isPlain = time instanceof Date && !(time instanceof Timestamp)
  return isPlain ? new Timestamp(time.getTime(), 999) : time
}

/** @internal */
export function placeOf(place: Place | null | undefined): string | undefined {
  if (place === undefined || place === null) return undefined
  if (place instanceof Date) {
    return (place instanceof Timestamp ? place : new Timestamp(place.getTime())).toISOString()
  }
  return String(place)
}
