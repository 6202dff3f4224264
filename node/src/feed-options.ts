// The options of `changes` and `watch`, for one collection and for many.

import { checkOptions, limitOf } from './arguments.js'
import { type Filter, type Place, placeOf } from './queries.js'
import type { Document } from './records.js'
import { type Argument, Encoded } from './writer.js'

/** The options of `watch`. */
export interface WatchOptions<D extends object = Document, S extends string = string> {
  /** `'now'` (the default), `'start'`, a saved `cursor`, or a time. An empty cursor is refused. */
  after?: Place
  /** Only the records that match it. Removals always pass. */
  filter?: Filter<D, S>
}

/** The options of `changes`. */
export interface ChangesOptions<D extends object = Document, S extends string = string> {
  /** A saved `cursor`, or a time. By default, the feed begins at the start. */
  after?: Place | null
  /** The last position. By default, it is the present. */
  until?: Place | null
  /** The maximum number of items. */
  limit?: number
  /** Only the records that match it. Removals always pass. */
  filter?: Filter<D, S>
}

/** The collections of a feed of the database. */
export interface FeedOptions {
  /** The common prefix of the names of the collections. */
  prefix?: string
}

function filterOf(filter: unknown): Argument {
  return filter === undefined || filter === null ? undefined : new Encoded(filter, true)
}

/** Returns the arguments of `changes`. `limit` replaces that of the options, and `more` names further options. */
export function changesArguments(
  options: ChangesOptions<any, any>,
  limit: number | undefined,
  ...more: string[]
): Argument[] {
  checkOptions(options, ...more, 'after', 'until', 'limit', 'filter')
  const { after, until, filter } = options
  return [placeOf(after), placeOf(until), limitOf(limit ?? options.limit), filterOf(filter)]
}

/** Returns the arguments of `watch`. The engine refuses an `after` that is passed but empty. */
export function watchArguments(options: WatchOptions<any, any>, ...more: string[]): Argument[] {
  checkOptions(options, ...more, 'after', 'filter')
  const after = 'after' in options ? (placeOf(options.after) ?? '') : undefined
  return [after, filterOf(options.filter)]
}
