// Hides the fields that a model lacks in the result of a query with `fields`. The model cannot parse a part of a document.

import { hasParts } from './parts.js'
import { readersOf, typesAt } from './zod.js'

/**
 * Deletes the fields that the types `own` lack from the result of a query, except those that the query names in `paths`.
 * Only a value that `isWhole` shows which member of a union it is.
 */
export function hideUnknown(
  value: unknown,
  own: unknown[],
  paths: string[],
  isWhole = false,
): void {
  if (!hasParts(value)) return
  const readers = readersOf(own, isWhole ? value : undefined)
  if (Array.isArray(value)) {
    // A path leads through an array with or without a position.
    const inItems = paths.flatMap(path => [path, path.replace(/^\d+\./, '')])
    for (const [position, item] of value.entries()) {
      hideUnknown(item, typesAt(readers, position), [...new Set(inItems)], isWhole)
    }
    return
  }
  for (const [name, field] of Object.entries(value)) {
    const known = typesAt(readers, name)
    const isNamed = paths.includes(name)
    const below = paths
      .filter(path => path.startsWith(`${name}.`))
      .map(path => path.slice(name.length + 1))
    if (known.length > 0) hideUnknown(field, known, below, isWhole || isNamed)
    else if (isNamed) continue
    else if (below.length > 0 && hasParts(field)) hideUnknown(field, known, below, isWhole)
    else delete value[name]
  }
}
