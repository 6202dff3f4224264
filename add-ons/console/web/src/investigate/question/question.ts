// The question of Investigate, and its spelling in the address.

import { isObject, type JsonObject, parseExact } from '../../api/json'
import { link } from '../../ui/address'
import { offsetOfClock } from './zone'

/** Each part is text, as in the address. The empty text means the default. */
const PARTS = [
  'collection',
  /** The text of the search box: a query that the server translates, or a filter in JSON. */
  'query',
  /** The clicked conditions, as JSON. They hold in addition to the query. */
  'filter',
  /** The field of the histogram and of the range. `$time` is the time of storing. */
  'time',
  /** The range: `from` is included, and `to` is not. A day such as `2026-03-04` begins in `zone`. */
  'from',
  'to',
  /** The zone that the user has chosen. */
  'time_zone',
  'as_of',
  /** `all` includes old revisions. */
  'revisions',
  'sort',
  /** `tree`, or by default a table. */
  'layout',
  /** `on` follows new records. */
  'live',
  /** The sequence number of the open record, and its open tab. */
  'record',
  'tab',
] as const

export type Question = Record<(typeof PARTS)[number], string> & {
  columns: string[]
  /** The chosen zone, or else that of the collection. It is not part of the address. */
  zone: string
}

/** Changes parts of the question, as a new entry in the browser's history. */
export type Ask = (changes: Partial<Question>) => void

/** The records that a question means, as the body of `find`, `count`, `export` and `evidence`. */
export interface Selection {
  filter: JsonObject
  /** The chosen zone, in which the days of the filter begin. */
  time_zone?: string
  as_of?: string
  as_of_seq?: number
  all_revisions?: boolean
}

export function readQuestion(parameters: URLSearchParams): Question {
  const parts = Object.fromEntries(PARTS.map(part => [part, parameters.get(part) ?? '']))
  return { ...parts, columns: parameters.getAll('column'), zone: 'UTC' } as Question
}

export function linkTo(question: Partial<Question>): string {
  const parameters = new URLSearchParams()
  for (const part of PARTS) if (question[part]) parameters.set(part, question[part])
  for (const column of question.columns ?? []) parameters.append('column', column)
  return link('investigate', parameters)
}

/** Parses a typed filter. Throws an error for the user if it is not a JSON object. */
export function parseFilter(text: string): JsonObject {
  if (text.trim() === '') return {}
  const advice = 'Write an object such as {"user": "ada"}.'
  let filter: ReturnType<typeof parseExact>
  try {
    filter = parseExact(text)
  } catch (error) {
    throw new Error(`The filter is not valid JSON: ${(error as Error).message}. ${advice}`)
  }
  if (!isObject(filter)) throw new Error(`The filter is not a JSON object. ${advice}`)
  // The parser keeps only the last of two equal names, which would drop a condition unnoticed.
  const colons = (json: string) => json.replace(/"(?:[^"\\]|\\.)*"/g, '').split(':').length
  if (colons(text) !== colons(JSON.stringify(filter))) {
    throw new Error(
      'The filter has the same name twice in one object. Combine the conditions with {"$and": […]}.',
    )
  }
  return filter
}

/** Reads `2026-03-04`, `2026-03-04 09:30` or RFC 3339, in `zone` unless it has an offset. */
export function parseMoment(text: string, zone: string): string {
  const pattern = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)?)?\s*(Z|[+-]\d\d:\d\d)?$/
  const [, day, minute = '00:00', second = ':00', offset] = pattern.exec(text.trim()) ?? []
  const clock = `${day}T${minute}${second}`
  const moment = clock + (offset ?? offsetOfClock(Date.parse(`${clock}Z`), zone))
  // `Date` turns 30 February into a day of March.
  if (Number.isNaN(Date.parse(moment)) || !new Date(`${day}`).toISOString().startsWith(`${day}`)) {
    throw new Error(`"${text}" is not a time. Write it as 2026-03-04 or 2026-03-04 09:30:00.`)
  }
  return moment
}

/** The field with the question's time. Empty for the time of storing. */
export function timeField(question: Question): string {
  return question.time === '$time' ? '' : question.time
}

/** The name of the question's time in filters and groups. */
export function timeTarget(question: Question): string {
  return timeField(question) ? `$time(${question.time})` : '$time'
}

/** Throws an error for the user if a part of the question is malformed. `query` is its translated query. */
export function selectionOf(question: Question, query: JsonObject | undefined): Selection {
  const filter = parseFilter(question.filter)
  const typed = query && question.filter ? { $and: [query, filter] } : (query ?? filter)
  const range: JsonObject = {}
  if (question.from) range.$gte = { $timestamp: parseMoment(question.from, question.zone) }
  if (question.to) range.$lt = { $timestamp: parseMoment(question.to, question.zone) }
  const target = timeTarget(question)
  const limited = Object.hasOwn(typed, target)
    ? { $and: [typed, { [target]: range }] }
    : { ...typed, [target]: range }
  return {
    filter: question.from || question.to ? limited : typed,
    time_zone: question.time_zone ? question.zone : undefined,
    as_of: question.as_of ? parseMoment(question.as_of, question.zone) : undefined,
    all_revisions: question.revisions !== '' || undefined,
  }
}

/** A sort by the time of events reads all matches, so larger collections get it only within a range. */
const SORTED_RECORDS_MAX = 200_000

/** The newest records come first by default. */
export function sortOf(question: Question, records: number): string[] {
  const isCheap = records <= SORTED_RECORDS_MAX || question.from !== ''
  const sort =
    question.sort || (timeField(question) && isCheap ? `-${timeTarget(question)}` : '-$seq')
  return sort.endsWith('$seq') ? [sort] : [sort, '-$seq']
}
