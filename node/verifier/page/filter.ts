// Shows the filter of a query. A filter that only selects a period is shown in dates.

import { type Child, element, escapedJson, readableTime, visible } from './elements.js'

/** The fields that hold the time of a commit, and the words for their periods. */
const TIME_FIELDS = new Map([
  ['$time', 'Stored'],
  ['_change.time', 'Committed in PostgreSQL'],
  ['$time(_change.time)', 'Committed in PostgreSQL'],
])

const BOUNDS = new Map([
  ['$gte', 'at or after'],
  ['$gt', 'after'],
  ['$lte', 'at or before'],
  ['$lt', 'before'],
])

/** The term and the value that show `filter`, which is JSON. */
export function filterTerm(filter: string): [term: string, value: Child] {
  const period = periodOf(filter)
  if (period !== null) return ['Period', visible(period)]
  return ['Filter', filter === '{}' ? 'None' : element('code', element('bdi', escapedJson(filter)))]
}

/** The period in words. Null if the filter has any other condition, which the words would hide. */
export function periodOf(filter: string): string | null {
  let fields: [string, unknown][]
  try {
    fields = entriesOf(JSON.parse(filter))
  } catch {
    // The filter in the remarks of a file can be any text.
    return null
  }
  const [field, range] = fields[0] ?? ['', null]
  // Any other name could imitate the words around it.
  const [, converted, plain] = /^(?:\$time\(([\w.]+)\)|([\w.]+))$/.exec(field) ?? []
  const name = converted ?? plain
  const verb = TIME_FIELDS.get(field) ?? (name && `“${name}” is`)
  if (fields.length !== 1 || !verb) return null

  const bounds: string[] = []
  for (const [operator, operand] of entriesOf(range)) {
    const words = BOUNDS.get(operator)
    const parts = entriesOf(operand)
    const [type, time] = parts[0] ?? ['', null]
    const isTime = parts.length === 1 && type === '$timestamp' && typeof time === 'string'
    const isDay = typeof operand === 'string' && /^\d{4}-\d\d-\d\d$/.test(operand)
    if (words === undefined || !(isTime || isDay)) return null
    bounds.push(`${words} ${isTime ? readableTime(time) : operand}`)
  }
  return bounds.length > 0 ? `${verb} ${bounds.join(' and ')}` : null
}

function entriesOf(value: unknown): [string, unknown][] {
  return typeof value === 'object' && value !== null ? Object.entries(value) : []
}
