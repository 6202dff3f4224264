// The fields of documents, named as the server names them (docs/guides/queries.md).

import { hasFields, type Json, type JsonObject, tagged } from '../../api/json'
import type { StoredRecord } from '../../api/types'

export interface Field {
  path: string
  /** The number of records that have it, among those that were examined. */
  count: number
  isArray: boolean
  isTime: boolean
}

const COLUMNS_MAX = 6

/** The path of the field `name` in the object at `parent`, or at the top without a parent. */
export function pathOf(parent: string | undefined, name: string): string {
  const spelled = name.replace(/\.|\\(?=[.$\\, -]|$)/g, '\\$&')
  if (parent !== undefined) return `${parent === '$empty' ? '' : parent}.${spelled}`
  return name === '' ? '$empty' : spelled.replace(/^\$/, '\\$&')
}

/** A path for readers. A field `$actor` keeps its backslash, so that it cannot pose as the actor. */
export function labelOf(path: string): string {
  return path.replace(/\\([.\\, -])/g, '$1')
}

/** The spelling of a path in a sort, where a sign or a last word can mean the direction. */
export function sortName(path: string): string {
  return path.replace(/^[- ]|,| (?=(asc|desc)$|$)/gi, '\\$&')
}

/** The values of a document by path. An array is one value. */
export function flatten(object: JsonObject, parent?: string, into = new Map<string, Json>()) {
  for (const [name, value] of Object.entries(object)) {
    if (hasFields(value)) flatten(value, pathOf(parent, name), into)
    else into.set(pathOf(parent, name), value)
  }
  return into
}

/** Whether `$time(…)` reads the value. A number counts only if its name suggests a time. */
function isTime(path: string, value: Json): boolean {
  if (tagged(value, '$timestamp') !== undefined) return true
  if (typeof value === 'string') {
    return /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d.*(Z|UTC|[+-]\d\d(:?\d\d)?)$/.test(value)
  }
  return /(^|[._])(at|ts)$|time|date/i.test(path) && Number(JSON.stringify(value)) >= 1e8
}

/** The fields of `records`, in the order of their paths. */
export function fieldsOf(records: StoredRecord[]): Field[] {
  const fields = new Map<string, Field>()
  for (const record of records) {
    for (const [path, value] of flatten(record.document)) {
      const field = fields.get(path) ?? { path, count: 0, isArray: false, isTime: false }
      field.count += 1
      field.isArray ||= Array.isArray(value)
      field.isTime ||= isTime(path, value)
      fields.set(path, field)
    }
  }
  return [...fields.values()].sort((left, right) => left.path.localeCompare(right.path, 'en'))
}

/** Prefers fields that most records have, and short paths. */
export function defaultColumns(fields: Field[], records: StoredRecord[]): string[] {
  const isCommon = (field: Field) => field.count * 3 >= records.length
  const rank = (field: Field) =>
    (field.path.startsWith('_') ? 100 : 0) +
    (isCommon(field) ? 0 : 10) +
    field.path.split('.').length
  // Documents store short names first, which suits a table better than the alphabet.
  const byRank = (left: Field, right: Field) =>
    rank(left) - rank(right) || left.path.length - right.path.length
  const chosen = fields
    .toSorted(byRank)
    .slice(0, COLUMNS_MAX)
    .map(field => field.path)
  return records.some(record => record.actor) ? ['$actor', ...chosen] : chosen
}
