// Limits a difference to the fields that a model shows. Only a whole document reveals them, because they can depend on
// the member of a union or on a function. So the model reads both revisions.

import type { Change, FieldChange } from './changes.js'
import { declaredIn } from './declared.js'
import type { Steps } from './line.js'
import { explained, type Model, throwOnRead } from './models.js'
import { isCopy, pairItems, positionsOf, textOf } from './pairing.js'
import { copyOf, hasFields, hasParts } from './parts.js'
import { namesIn } from './paths.js'
import type { Document, Record, Value } from './record.js'
import { put } from './shapes.js'

type Side = 'before' | 'after'

/** A revision without its hidden fields. */
interface View {
  /** It has the stored values, which only tell whether a field has changed. */
  visible: unknown
  /** It has the masks of the model. */
  shown: unknown
}

/** Removes the hidden fields from a change. `get` is the call that reads a revision without a model. */
export function* hideInChange(
  change: Change,
  model: Model<object, unknown>,
  get: (key: string, revision: number) => unknown,
): Steps<void> {
  const { key, fields, fromRevision } = change
  if (key === null) return
  const views: { [S in Side]?: View } = {}
  for (const side of ['before', 'after'] as const) {
    if (!fields.some(field => side in field)) continue
    // The change of a new key has its whole document.
    const revision = (side === 'before' ? fromRevision : change.revision) as number
    const record: Record | null = fromRevision === null ? null : yield get(key, revision)
    const stored = record?.document ?? documentOf(fields, side)
    try {
      // A model can change its input.
      const parsed = model.parse(copyOf(stored))
      views[side] = { visible: visibleOf(stored, parsed), shown: shownOf(stored, parsed) }
    } catch (error) {
      // Only the types of zod 4 name their fields without accepting a document.
      if (!('_zod' in model)) {
        throwOnRead(change, 'fields', explained(error, change.collection, key))
        return
      }
      views[side] = {
        visible: declaredIn(stored, model, false),
        shown: declaredIn(stored, model, true),
      }
    }
  }
  change.fields = fields.flatMap(field => shownField(field, views.before, views.after) ?? [])
}

/** Returns the change of a field between two revisions, or `undefined` if only hidden fields differ. */
function shownField(field: FieldChange, ...views: (View | undefined)[]): FieldChange | undefined {
  const names = namesIn(field.field)
  const [first, second] = views.map(view => valueAt(view?.shown, names))
  const before = 'before' in field ? first : undefined
  const after = 'after' in field ? second : undefined
  const isComplete = isCopy(before, field.before) && isCopy(after, field.after)
  if (isComplete) return field
  if (before === undefined && after === undefined) return undefined
  const [earlier, later] = views.map(view => textOf(valueAt(view?.visible, names)))
  if (earlier === later && isCopy(before, after)) return undefined
  const shown = { ...field, before, after }
  if (before === undefined) delete shown.before
  if (after === undefined) delete shown.after
  return shown
}

/** Returns a stored value without the fields that `parsed` lacks. */
function visibleOf(stored: unknown, parsed: unknown): unknown {
  if (Array.isArray(stored) && Array.isArray(parsed)) {
    const items = new Map(positionsOf(stored, parsed).map((source, at) => [source, parsed[at]]))
    return stored.map((item, position) => visibleOf(item, items.get(position)))
  }
  if (!hasFields(stored) || !hasFields(parsed)) return stored
  const names = Object.keys(stored).filter(name => valueAt(parsed, [name]) !== undefined)
  return Object.fromEntries(names.map(name => [name, visibleOf(stored[name], parsed[name])]))
}

/** Returns the part of a stored value that the model shows in `parsed`. */
function shownOf(stored: unknown, parsed: unknown): unknown {
  if (Array.isArray(stored) && Array.isArray(parsed)) {
    const isAligned = !parsed.some(hasParts) && stored.length === parsed.length
    const sources = isAligned ? stored : pairItems(stored, parsed)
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
