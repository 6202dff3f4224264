// The fields of documents, named as the server names them (docs/guides/queries.md).

import { hasFields, type Json, type JsonObject } from '../../api/json'
import type { KnownField, StoredRecord } from '../../api/types'

export interface Field {
  path: string
  /** The number of records that have it, among those that were examined. */
  count: number
  isArray: boolean
}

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

/** Whether most values of a field have one of these types. */
export function isMostly(
  field: KnownField | undefined,
  ...types: (keyof KnownField['types'])[]
): boolean {
  return (
    field !== undefined &&
    2 * types.reduce((sum, it) => sum + (field.types[it] ?? 0), 0) > field.count
  )
}

/** The fields of `records`, in the order of their paths. */
export function fieldsOf(records: StoredRecord[]): Field[] {
  const fields = new Map<string, Field>()
  for (const record of records) {
    for (const [path, value] of flatten(record.document)) {
      const field = fields.get(path) ?? { path, count: 0, isArray: false }
      field.count += 1
      field.isArray ||= Array.isArray(value)
      fields.set(path, field)
    }
  }
  return [...fields.values()].sort((left, right) => left.path.localeCompare(right.path, 'en'))
}
