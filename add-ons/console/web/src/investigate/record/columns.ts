// Which columns of a followed row have changed, and who has changed them. The rules are those of
// libs/verifier/src/proof/answer/followed/columns.rs.

import { isObject, type Json, type JsonObject, own } from '../../api/json'

function change(row: JsonObject | undefined, field: string): Json | undefined {
  return own(own(row, '_change'), field)
}

function entries(value: Json | undefined): JsonObject {
  return isObject(value) ? value : {}
}

function listed(row: JsonObject | undefined, field: string): string[] {
  const names = change(row, field)
  return Array.isArray(names) ? names.map(String) : Object.keys(entries(names))
}

export function isFollowed(row: JsonObject | undefined): boolean {
  return change(row, 'lsn') !== undefined
}

/** The revision with each value of `_change.unindexed` in its usual field, or else its hash. */
export function withAllColumns(row: JsonObject): JsonObject {
  if (!isFollowed(row)) return row
  const unindexed = entries(change(row, 'unindexed'))
  const _change = { ...entries(own(row, '_change')), ...entries(own(unindexed, '_change')) }
  return { ...row, ...entries(change(row, 'hashed')), ...unindexed, _change }
}

/** The columns that cannot be compared, because one of the revisions lacks the value. */
export function unknownColumns(before: JsonObject | undefined, after: JsonObject): string[] {
  if (!isFollowed(after)) return []
  return [...new Set([...listed(before, 'missing'), ...listed(after, 'missing')])]
}

/** Who has changed a column. `before` is missing if there is none, or if it is erased. */
export function columnAuthor(
  before: JsonObject | undefined,
  after: JsonObject,
  column: string,
): 'transaction' | 'migration' | 'unknown' {
  if (!isFollowed(after)) return 'transaction'
  const exists = (row?: JsonObject) => isFollowed(row) && change(row, 'ended') === undefined
  const isUpdate = change(after, 'op') === 'update'
  const now = own(withAllColumns(after), column)
  if (listed(after, 'migrated').includes(column)) {
    // PostgreSQL sends only the combined result of a migration and the next update.
    return isUpdate && now !== undefined ? 'unknown' : 'migration'
  }
  if (before && exists(before) && exists(after)) {
    // An update cannot add or remove a column.
    const old = own(withAllColumns(before), column)
    if (old === undefined ? now === null : now === undefined) return 'migration'
  }
  const lacksReplacedRow =
    change(after, 'after_gap') !== undefined ||
    (!exists(before) && change(after, 'old_key') === undefined)
  return isUpdate && lacksReplacedRow ? 'unknown' : 'transaction'
}
