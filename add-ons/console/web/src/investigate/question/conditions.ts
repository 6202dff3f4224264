// A filter as a list of conditions that must all match, so that clicks can add and remove them.

import { hasFields, isObject, isSame, type Json, type JsonObject, own } from '../../api/json'
import { parseFilter } from './question'

/** One entry of a filter: a field or an operator such as `$or`, and its operand. */
export type Condition = readonly [name: string, operand: Json]

/** Returns nothing for a malformed filter, whose error appears in place of the records. */
export function readConditions(text: string): Condition[] {
  try {
    return conditionsOf(parseFilter(text))
  } catch {
    return []
  }
}

function conditionsOf(filter: JsonObject): Condition[] {
  return Object.entries(filter).flatMap(([name, operand]): Condition[] =>
    name === '$and' && Array.isArray(operand) && operand.length > 0 && operand.every(isObject)
      ? operand.flatMap(conditionsOf)
      : [[name, operand]],
  )
}

/** The text of the filter with these conditions. */
export function filterText(conditions: Condition[]): string {
  if (conditions.length === 0) return ''
  const areDistinct = new Set(conditions.map(([name]) => name)).size === conditions.length
  const filter = areDistinct
    ? Object.fromEntries(conditions)
    : { $and: conditions.map(condition => Object.fromEntries([condition])) }
  return JSON.stringify(filter)
}

export function equals(field: string, value: Json): Condition {
  // The server would read the names of an object as operators if they begin with `$`.
  return [field, hasFields(value) ? { $eq: value } : value]
}

export function differs(field: string, value: Json): Condition {
  return [field, { $ne: value }]
}

/** The parts of a condition that only compares a field with one value. */
export function comparison([field, operand]: Condition) {
  if (['$and', '$or', '$not', '$words'].includes(field)) return undefined
  if (!hasFields(operand)) return { field, value: operand, isEqual: true }
  const value = own(operand, '$ne')
  const isSimple = value !== undefined && Object.keys(operand).length === 1
  return isSimple ? { field, value, isEqual: false } : undefined
}

export function opposite(condition: Condition): Condition | undefined {
  const parts = comparison(condition)
  return parts && (parts.isEqual ? differs : equals)(parts.field, parts.value)
}

/** Adds a condition. It replaces its opposite, because both together match nothing. */
export function withCondition(conditions: Condition[], added: Condition): Condition[] {
  const isSameAs = (other?: Condition) => (it: Condition) => other && isSame([...it], [...other])
  if (conditions.some(isSameAs(added))) return conditions
  return [...conditions.filter(it => !isSameAs(opposite(added))(it)), added]
}

/** The fields of documents that a filter names. */
export function fieldsIn(filter: Json): string[] {
  if (Array.isArray(filter)) return filter.flatMap(fieldsIn)
  if (!isObject(filter)) return []
  return Object.entries(filter).flatMap(([name, operand]) => {
    if (['$and', '$or', '$not'].includes(name)) return fieldsIn(operand)
    const field = /^\$(?:time|number|text)\((.+)\)$/.exec(name)?.[1] ?? name
    return field.startsWith('$') ? [] : [field]
  })
}
