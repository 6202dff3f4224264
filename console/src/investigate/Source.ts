// The requests of Investigate about one collection.

import { type Client, collectionPath } from '../api/client'
import type { Json, JsonObject } from '../api/json'
import { may, type Permission, type Session } from '../api/session'
import type { Collection, Page, StoredRecord } from '../api/types'
import type { Selection } from './question/question'

export const PAGE_RECORDS = 50

/** The server reads at most this many records for a page of changes. */
const WINDOW_MAX = 100_000

export interface Group {
  count: number
  time?: string | null
  by?: Json
  min?: Json
  max?: Json
}

/** Consecutive hours with unusually many or few records. */
export interface Episode {
  from: string
  to: string
  seen: number
  usual: number
  strong: boolean
}

export class Source {
  readonly client: Client

  constructor(
    private readonly session: Session,
    readonly name: string,
  ) {
    this.client = session.client
  }

  may(permission: Permission): boolean {
    return may(this.session.access, permission, this.name)
  }

  path(route?: string): string {
    return collectionPath(this.name, route)
  }

  describe(signal: AbortSignal): Promise<Collection> {
    return this.client.json(this.path(), { signal })
  }

  find<Answer = Page>(body: object, signal: AbortSignal): Promise<Answer> {
    return this.client.json(this.path('find'), { body, signal, exact: true })
  }

  async count(body: Selection, signal: AbortSignal): Promise<number> {
    return (await this.client.json<{ count: number }>(this.path('count'), { body, signal })).count
  }

  async aggregate(body: object, signal: AbortSignal): Promise<Group[]> {
    const call = { body, signal, exact: true }
    return (await this.client.json<{ groups: Group[] }>(this.path('aggregate'), call)).groups
  }

  async unusual(body: object, signal: AbortSignal): Promise<Episode[]> {
    const call = { body, signal }
    return (await this.client.json<{ episodes: Episode[] }>(this.path('unusual'), call)).episodes
  }

  /** One page of a selection. A token without `read` gets the changes, newest first. */
  page(selection: Selection, sort: string[], cursor: string | undefined, signal: AbortSignal) {
    if (this.may('read'))
      return this.find({ ...selection, sort, limit: PAGE_RECORDS, cursor }, signal)
    return this.changesUntil(Number(cursor ?? selection.as_of_seq), selection.filter, signal)
  }

  /** The revision with this sequence number, unless there is none or it was erased. */
  async record(seq: number, signal: AbortSignal): Promise<StoredRecord | undefined> {
    if (!this.may('read')) return (await this.changes(seq - 1, seq, {}, signal))[0]
    return (await this.find({ filter: { $seq: seq }, all_revisions: true }, signal)).records[0]
  }

  /** Changes can only be read forwards, so this reads growing windows of the log from its end. */
  private async changesUntil(last: number, filter: JsonObject, signal: AbortSignal): Promise<Page> {
    const found: StoredRecord[] = []
    let until = last
    for (let window = 4 * PAGE_RECORDS; until > 0 && found.length <= PAGE_RECORDS; ) {
      const after = Math.max(until - window, 0)
      const records = await this.changes(after, until, filter, signal)
      found.push(...records.slice(-PAGE_RECORDS - 1).reverse())
      until = after
      window = Math.min(window * 4, WINDOW_MAX)
    }
    const next = found[PAGE_RECORDS]
    return { records: found.slice(0, PAGE_RECORDS), next_cursor: next ? String(next.seq) : null }
  }

  private async changes(after: number, until: number, filter: JsonObject, signal: AbortSignal) {
    const records: StoredRecord[] = []
    let cursor: string | undefined
    do {
      const query = { after, until, filter: JSON.stringify(filter), limit: 1000, cursor }
      const page = await this.client.json<Page>(this.path('changes'), {
        query,
        signal,
        exact: true,
      })
      records.push(...page.records)
      cursor = page.next_cursor ?? undefined
    } while (cursor)
    return records
  }
}
