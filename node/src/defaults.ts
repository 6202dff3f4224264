// Keeps the defaults that a type of zod 4 computes, such as a UUID or the time, out of the declared schema.
//
// `z.toJSONSchema` calls the function of a default, and writes its result as a constant. The schema would then differ at each
// start, and all clients without the model would get that one value. zod does not say which defaults are functions, so a
// default counts as computed if its value changes.

import { isDeepStrictEqual } from 'node:util'
import { hasFields } from './parts.js'
import type { Model } from './models.js'
import type { Document } from './record.js'

/** A type of the model, and the part of the schema that describes its values. */
interface Pair {
  type: any
  schema: unknown
  /** The field with these values, and the schema of its object. */
  field?: { name: string; owner: Document } | undefined
}

/** Returns `root` without the defaults that `model` computes. Their fields become optional, as in pydantic. */
export function withoutComputedDefaults(
  root: object,
  model: Model<object, unknown> | undefined,
): object {
  const edits = new Map<object, Document>()
  const edited = (schema: Document) => edits.get(schema) ?? schema
  for (const { type, schema, field } of pairsOf(model, root)) {
    const holders = branchesOf(schema, root).filter(branch => 'default' in branch)
    if (holders.length === 0 || !computesDefault(type._zod.def)) continue
    for (const holder of holders) edits.set(holder, { ...edited(holder), default: undefined })
    if (!Array.isArray(field?.owner['required'])) continue
    const owner = edited(field.owner)
    const required = owner['required'].filter((name: unknown) => name !== field.name)
    edits.set(field.owner, { ...owner, required })
  }
  return edits.size === 0 ? root : (withEdits(root, edits) as object)
}

function withEdits(value: unknown, edits: Map<object, Document>): unknown {
  if (Array.isArray(value)) return value.map(item => withEdits(item, edits))
  if (!hasFields(value)) return value
  const fields = Object.entries(edits.get(value) ?? value)
  return Object.fromEntries(fields.map(([name, field]) => [name, withEdits(field, edits)]))
}

/** Yields each type within the model with its schema. Both can be recursive. */
function* pairsOf(model: unknown, root: object): Generator<Pair> {
  const visited = new Map<unknown, Set<unknown>>()
  const pairs: Pair[] = [{ type: model, schema: root }]
  for (const pair of pairs) {
    const { type, schema } = pair
    const schemas = visited.get(type) ?? new Set()
    if (type?._zod === undefined || !hasFields(schema) || schemas.has(schema)) continue
    visited.set(type, schemas.add(schema))
    yield pair
    pairs.push(...wrappedBy(type).map(inner => ({ ...pair, type: inner })))
    pairs.push(...branchesOf(schema, root).flatMap(branch => membersOf(type._zod.def, branch)))
  }
}

/** The types that describe the same value as `type`. */
function wrappedBy(type: any): unknown[] {
  const { innerType, options = [], left, right, in: input, out } = type._zod.def
  return [innerType ?? type._zod.innerType, ...options, left, right, input, out]
}

/** The fields and items of a type. */
function membersOf(definition: any, schema: Document): Pair[] {
  const { shape = {}, items = [], element, rest, catchall, valueType } = definition
  return [
    ...Object.entries(shape).map(([name, type]) => ({
      type,
      schema: schema['properties']?.[name],
      field: { name, owner: schema },
    })),
    ...items.map((type: unknown, at: number) => ({ type, schema: schema['prefixItems']?.[at] })),
    { type: element ?? rest, schema: schema['items'] },
    { type: catchall ?? valueType, schema: schema['additionalProperties'] },
  ]
}

/** A schema, and those that it refers to or combines. */
function branchesOf(schema: unknown, root: object): Document[] {
  const branches = new Set([schema])
  for (const branch of branches) {
    if (!hasFields(branch)) continue
    const { $ref, allOf, anyOf, oneOf } = branch
    if (typeof $ref === 'string') branches.add(targetOf($ref, root))
    for (const member of [allOf, anyOf, oneOf].flat()) branches.add(member)
  }
  return [...branches].filter(hasFields)
}

/** Follows a JSON pointer (RFC 6901) such as `#/$defs/address`. */
function targetOf(reference: string, root: object): unknown {
  const names = reference.split('/').slice(1)
  const child = (parent: any, name: string) =>
    parent?.[name.replaceAll('~1', '/').replaceAll('~0', '~')]
  return names.reduce(child, root)
}

/** Whether a type has a default that changes from one millisecond to the next. */
function computesDefault(definition: any): boolean {
  if (!['default', 'prefault', 'catch'].includes(definition.type)) return false
  const evaluate = () =>
    definition.type === 'catch' ? definition.catchValue({ issues: [] }) : definition.defaultValue
  try {
    const value = evaluate()
    waitForNextMillisecond()
    return !isDeepStrictEqual(value, evaluate())
  } catch {
    // Only a function can throw.
    return true
  }
}

/** Blocks for two milliseconds, after which the time differs. `blockdb/sync` cannot await a timer. */
function waitForNextMillisecond(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2)
}
