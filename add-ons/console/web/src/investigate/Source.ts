// The requests of Investigate about one collection.

import { type Client, collectionPath } from '../api/client'
import type { Json, JsonObject } from '../api/json'
import { may, type Permission, type Session } from '../api/session'
import type {
  Collection,
  KnownFields,
  LeftOut,
  Page,
  Presentation,
  StoredRecord,
} from '../api/types'
import { flatten, labelOf } from './question/fields'
import { parseFilter, type Selection } from './question/question'

export const PAGE_RECORDS = 50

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

/** The meaning of a typed query. `hints` may explain an empty result, and `warnings` any result. */
export interface Translation {
  filter: JsonObject
  hints: string[]
  warnings: string[]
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

  fields(signal: AbortSignal): Promise<KnownFields> {
    return this.client.json(this.path('fields'), { signal })
  }

  presentation(signal: AbortSignal): Promise<Presentation> {
    return this.client.json(this.path('layout'), { signal })
  }

  /** Gives each record of a page the time in `field`, which only the server can read in every notation. */
  async withTimes(page: Page, field: string, signal: AbortSignal): Promise<Page> {
    if (!field || page.records.length === 0) return page
    // A setting can name a field `a.b` without the backslash.
    const valueIn = (record: StoredRecord) =>
      [...flatten(record.document)].find(([path]) => labelOf(path) === labelOf(field))?.[1] ?? null
    const body = { field, values: page.records.map(valueIn) }
    const { times } = await this.client.json<{ times: (string | null)[] }>(this.path('times'), {
      body,
      signal,
    })
    return { ...page, records: page.records.map((it, at) => ({ ...it, eventTime: times[at] })) }
  }

  async translate(query: string, signal: AbortSignal): Promise<Translation> {
    if (query.startsWith('{')) return { filter: parseFilter(query), hints: [], warnings: [] }
    return this.client.json(this.path('filter'), { body: { query }, signal, exact: true })
  }

  count(body: Selection, signal: AbortSignal): Promise<{ count: number; left_out?: LeftOut[] }> {
    return this.client.json(this.path('count'), { body, signal })
  }

  async aggregate(body: object, signal: AbortSignal): Promise<Group[]> {
    const call = { body, signal, exact: true }
    return (await this.client.json<{ groups: Group[] }>(this.path('aggregate'), call)).groups
  }

  async unusual(body: object, signal: AbortSignal): Promise<Episode[]> {
    const call = { body, signal }
    return (await this.client.json<{ episodes: Episode[] }>(this.path('unusual'), call)).episodes
  }

  /** One page of a selection. */
  page(selection: Selection, sort: string[], cursor: string | undefined, signal: AbortSignal) {
    return this.find({ ...selection, sort, limit: PAGE_RECORDS, cursor }, signal)
  }

  /** The revision with this sequence number, unless there is none or it was erased. */
  async record(seq: number, signal: AbortSignal): Promise<StoredRecord | undefined> {
    return (await this.find({ filter: { $seq: seq }, all_revisions: true }, signal)).records[0]
  }
}
