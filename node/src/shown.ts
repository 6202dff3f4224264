// Limits a difference to the fields that a model shows. Only a whole document reveals them, because they can depend on
// the member of a union or on a function. So the model reads both revisions.

import type { Change, FieldChange } from './changes.js'
import { hideUnknown } from './hidden.js'
import type { Steps } from './line.js'
import { explained, type Model, throwOnRead } from './models.js'
import { hasFields, hasParts, isCopy, pairItems } from './pairing.js'
import { namesIn } from './paths.js'
import type { Document, Record, Value } from './record.js'
import { put } from './shapes.js'

type Side = 'before' | 'after'

/** Removes the hidden fields from a change. `get` is the call that reads a revision without a model. */
export function* hideInChange(
  change: Change,
  model: Model<object, unknown>,
  get: (key: string, revision: number) => unknown,
): Steps<void> {
  const { key, fields, fromRevision } = change
  if (key === null) return
  const shown: { [S in Side]?: unknown } = {}
  for (const side of ['before', 'after'] as const) {
    if (!fields.some(field => side in field)) continue
    // The change of a new key has its whole document.
    const revision = (side === 'before' ? fromRevision : change.revision) as number
    const record: Record | null = fromRevision === null ? null : yield get(key, revision)
    const stored = record?.document ?? documentOf(fields, side)
    try {
      shown[side] = shownOf(stored, model.parse(copyOf(stored)))
    } catch (error) {
      // Only the types of zod 4 name their fields without accepting a document.
      if (!('_zod' in model)) {
        throwOnRead(change, 'fields', explained(error, change.collection, key))
        return
      }
      shown[side] = copyOf(stored)
      hideUnknown(shown[side], [model], [], true)
    }
  }
  change.fields = fields.flatMap(field => shownField(field, shown.before, shown.after) ?? [])
}

/** Returns the change of a field between two shown documents, or `undefined` if they do not show it. */
function shownField(field: FieldChange, ...documents: unknown[]): FieldChange | undefined {
  const names = namesIn(field.field)
  const [first, second] = documents.map(document => valueAt(document, names))
  const before = 'before' in field ? first : undefined
  const after = 'after' in field ? second : undefined
  const isComplete = isCopy(before, field.before) && isCopy(after, field.after)
  if (isComplete) return field
  if (isCopy(before, after)) return undefined
  const shown = { ...field, before, after }
  if (before === undefined) delete shown.before
  if (after === undefined) delete shown.after
  return shown
}

/** Returns the part of a stored value that the model shows in `parsed`. */
function shownOf(stored: unknown, parsed: unknown): unknown {
  if (Array.isArray(stored) && Array.isArray(parsed)) {
    const isAligned = !parsed.some(hasParts) && stored.length === parsed.length
    const sources = isAligned ? stored : pairItems(stored, parsed).sources
    return parsed.map((item, position) => shownOf(sources[position] ?? item, item))
  }
  if (hasFields(stored) && hasFields(parsed)) {
    const names = Object.keys(stored).filter(name => Object.hasOwn(parsed, name))
    return Object.fromEntries(names.map(name => [name, shownOf(stored[name], parsed[name])]))
  }
  // A model can mask a text, or blank a value.
  const isMasked = typeof stored === 'string' && typeof parsed === 'string'
  return isMasked || parsed === null || parsed === undefined || hasParts(stored) ? parsed : stored
}

/** Builds a document from the values of one side. */
function documentOf(fields: FieldChange[], side: Side): Document {
  const document: Document = {}
  for (const field of fields.filter(each => side in each)) {
    const names = namesIn(field.field)
    const last = names.pop() as string
    let parent = document
    for (const name of names) {
      if (!Object.hasOwn(parent, name)) put(parent, name, {})
      parent = parent[name]
    }
    put(parent, last, field[side])
  }
  return document
}

function valueAt(document: unknown, names: string[]): Value | undefined {
  let value = document
  for (const name of names) {
    value = hasFields(value) && Object.hasOwn(value, name) ? value[name] : undefined
  }
  return value as Value | undefined
}

/** Copies the objects and arrays of a value. A model can change its input. */
function copyOf(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyOf)
  if (!hasFields(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, copyOf(field)]))
}
