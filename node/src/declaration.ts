// What `createCollection` declares: settings, schema, indexes, and the fields that a model stores. The engine checks their
// names against each other (`core/src/collection/declaration.rs`).

import { checkOptions, textOf } from './arguments.js'
import type { Declaration } from './database.js'
import { withoutComputedDefaults } from './defaults.js'
import { invalid } from './errors.js'
import type { Waiting } from './line.js'
import { isModel, type Model } from './models.js'
import { settingsOf } from './options.js'
import { indexFieldsOf } from './paths.js'
import { type Named, readAnswer } from './perform.js'
import type { Reader } from './reader.js'
import { Encoded } from './writer.js'
import { SCALARS } from './zod.js'

/** Returns the arguments of `create_collection`. */
export function declarationOf(
  name: string,
  model: Model<object, unknown> | undefined,
  options: Declaration & Waiting,
): Named {
  const { schema, indexes, ifNotExists, signal, timeoutMs, ...settings } = options
  const checked = typeof options === 'object' ? { ifNotExists, signal, timeoutMs } : options
  checkOptions(checked, 'ifNotExists')
  if ('model' in settings) {
    throw invalid('there is no option "model"; write createCollection(name, model, options)')
  }
  return {
    name: textOf('name', name),
    if_not_exists: ifNotExists,
    schema: schema && schemaOf(schema, model),
    settings: settingsOf(settings),
    indexes: indexes && indexesOf(indexes),
    model_fields: storedFields(model),
  }
}

/** Emits the warnings in the response of `create_collection`. */
export function emitDeclarationWarnings(answer: Reader): void {
  type Warnings = { code: string; message: string }[] | undefined
  for (const { code, message } of readAnswer<Warnings>(answer, 'warnings') ?? []) {
    process.emitWarning(message, { type: 'DeclarationWarning', code })
  }
}

/** Encodes a JSON Schema. The engine would take the fields of a model as annotations, and check nothing. */
export function schemaOf(schema: object, model?: Model<object, unknown>): Encoded {
  if (!isModel(schema)) return new Encoded(withoutComputedDefaults(schema, model))
  throw invalid(
    'schema must be a JSON Schema, got a model; write z.toJSONSchema(model), or pass it as the ' +
      'model: createCollection(name, model, options)',
  )
}

function indexesOf(indexes: NonNullable<Declaration['indexes']>): Encoded[] {
  if (typeof indexes !== 'object' || Array.isArray(indexes)) {
    throw invalid("indexes must be an object with their names, such as { by_user: 'user' }")
  }
  return Object.entries(indexes).map(([name, given]) => {
    const hasOptions = typeof given === 'object' && given !== null && !Array.isArray(given)
    const index = hasOptions ? given : { fields: given }
    checkOptions(index, 'fields', 'unique', 'sparse', 'background')
    const fields = indexFieldsOf((index as { fields?: unknown }).fields)
    return new Encoded({ ...index, name, fields })
  })
}

/**
 * Warns of a field of an index that the model does not store. The name may be misspelt, or another model may store the
 * field. Refuses it for a unique index, which would accept duplicates if the name is misspelt.
 */
export function checkIndexFields(
  model: Model<object, unknown> | undefined,
  fields: string[],
  isUnique: boolean,
): void {
  const stored = storedFields(model)
  if (stored === undefined) return
  for (const field of fields) {
    const path = field.replace(/^-/, '').replace(/^\$\w+\((.*)\)$/, '$1')
    // `$` begins a value of the record itself.
    if (path.startsWith('$') || isStored(path.replace(/\\(.)/g, '$1'), stored)) continue
    const message =
      `the index names the field ${JSON.stringify(path)}, which the model lacks; use the name under ` +
      'which the field is stored, add it to the model, or create the index without a model'
    if (isUnique) throw invalid(message)
    process.emitWarning(message, 'IndexWarning')
  }
}

function isStored(path: string, stored: string[]): boolean {
  return stored.some(own => `${own}.`.startsWith(`${path}.`) || path.startsWith(`${own}.`))
}

/** The number of levels of a model whose names are checked. A recursive type has no last level. */
const DEPTH_MAX = 5

/**
 * Returns the dotted paths of the fields that a type of zod 4 stores. Any fields can be below such a path. Returns
 * `undefined` for a type that keeps unknown fields, and for other models.
 */
function storedFields(model: Model<object, unknown> | undefined): string[] | undefined {
  const paths = [...new Set(pathsOf(model, [], 0))]
  // In a union, one member can allow any fields below a path that another one continues.
  const outermost = paths.filter(path => !paths.some(other => path.startsWith(`${other}.`)))
  return outermost.length > 0 ? outermost : undefined
}

/** Returns the paths within values of `type`, or `undefined` if they can have any. `outer` are the types around it. */
function pathsOf(type: any, outer: unknown[], depth: number): string[] | undefined {
  const definition = type?._zod?.def
  if (definition === undefined || outer.includes(type) || depth === DEPTH_MAX) return undefined
  if (SCALARS.includes(definition.type)) return []
  const around = [...outer, type]
  if (definition.type === 'object') {
    if (definition.catchall && definition.catchall._zod.def.type !== 'never') return undefined
    return Object.entries(definition.shape).flatMap(([name, field]) => {
      const below = pathsOf(field, around, depth + 1) ?? []
      return below.length === 0 ? [name] : below.map(path => `${name}.${path}`)
    })
  }
  const paths = innerTypes(type).map(inner => pathsOf(inner, around, depth))
  if (!paths.every(each => each !== undefined)) return undefined
  return paths.flat()
}

/** The types that decide which fields `type` has. An unknown one is `undefined`. */
function innerTypes(type: any): unknown[] {
  const definition = type._zod.def
  switch (definition.type) {
    case 'array':
      return [definition.element]
    case 'union':
      return definition.options
    case 'intersection':
      return [definition.left, definition.right]
    case 'pipe':
      return [definition.out]
    case 'lazy':
      return [type._zod.innerType]
    default:
      return [definition.innerType]
  }
}
