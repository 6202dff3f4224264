// The part of a refused revision that a difference can show. The model cannot run on such a revision, so the types of
// zod 4 must tell which fields it would hide, and which values it could mask.

import { copyOf, hasFields, hasParts } from './parts.js'
import { readersOf } from './zod.js'

/** Replaces a text or a number that passes through the caller's own code, because this code can be a mask. */
const MASK = '**********'
const MASKABLE = ['string', 'number', 'bigint']

/** The types that accept any fields and items. */
const OPEN = ['any', 'unknown', 'custom', 'transform']

/** Copies the declared fields of a value. Only a copy that `isShown` has masks. */
export function declaredIn(stored: unknown, model: object, isShown: boolean): unknown {
  function declared(value: unknown, type: any, isInOwnCode: boolean): unknown {
    const definition = type?._zod?.def
    const isMasked = isInOwnCode || runsOwnCode(definition)
    const readBy = (inner: unknown) => declared(value, inner, isMasked)
    switch (definition?.type) {
      case 'union':
        return possibleMembers(definition, value)
          .map(readBy)
          .reduce((one, other) => combined(one, other, 'both'))
      case 'intersection':
        return combined(readBy(definition.left), readBy(definition.right), 'either')
      case 'lazy':
        return readBy(type._zod.innerType)
      case 'pipe':
        return readBy(OPEN.includes(definition.out._zod.def.type) ? definition.in : definition.out)
    }
    if (definition?.innerType) return readBy(definition.innerType)

    if (Array.isArray(value)) {
      return value.map((item, at) => declared(item, itemType(type, at), isMasked))
    }
    if (hasFields(value)) {
      const fields = Object.entries(value).flatMap(([name, field]) => {
        const own = fieldType(type, name)
        return own === undefined ? [] : [[name, declared(field, own, isMasked)]]
      })
      return Object.fromEntries(fields)
    }
    if (!MASKABLE.includes(typeof value) || !isShown) return value
    // An earlier model can have had one text in the place of a list of masked ones.
    return isMasked || hasOwnCode(definition?.element) ? MASK : value
  }
  return declared(stored, model, false)
}

/** A transform and a preprocess are pipes too. */
function runsOwnCode(definition: any): boolean {
  if (definition?.type === 'pipe' || definition?.type === 'transform') return true
  return (definition?.checks ?? []).some((check: any) => check._zod.def.check === 'overwrite')
}

/** Like `runsOwnCode`, also for the types within wrappers, unions and arrays. These can be recursive. */
function hasOwnCode(outermost: unknown): boolean {
  const types = new Set<any>([outermost])
  for (const type of types) {
    if (type?._zod === undefined) continue
    if (runsOwnCode(type._zod.def)) return true
    const { innerType, element, left, right, options = [] } = type._zod.def
    for (const inner of [innerType ?? type._zod.innerType, element, left, right, ...options]) {
      types.add(inner)
    }
  }
  return false
}

function itemType(type: any, position: number): unknown {
  const definition = type?._zod?.def
  if (OPEN.includes(definition?.type)) return type
  if (definition?.type === 'tuple') return definition.items[position] ?? definition.rest
  return definition?.element
}

/** Returns `undefined` if the type lacks the field. */
function fieldType(type: any, name: string): unknown {
  const definition = type?._zod?.def
  if (OPEN.includes(definition?.type)) return type
  if (definition?.type === 'record') {
    const keys: Set<unknown> | undefined = definition.keyType._zod.values
    const isKnown = keys === undefined || [...keys].map(String).includes(name)
    return isKnown ? definition.valueType : undefined
  }
  if (definition?.type !== 'object') return undefined
  const own = Object.hasOwn(definition.shape, name) ? definition.shape[name] : definition.catchall
  return own?._zod.def.type === 'never' ? undefined : own
}

/** Returns the members of a union for which `value` can have been written. There is at least one. */
function possibleMembers({ options, discriminator }: any, value: any): unknown[] {
  const accepting = options.find((member: unknown) => accepts(member, value))
  if (accepting !== undefined) return [accepting]
  const isNamed = (member: any) =>
    discriminator !== undefined &&
    member._zod.propValues?.[discriminator]?.has(value?.[discriminator])
  const kinds = Array.isArray(value) ? ['array', 'tuple'] : ['object', 'record']
  const hasShape = (member: unknown) =>
    hasParts(value) &&
    readersOf([member], undefined).some((type: any) => kinds.includes(type._zod.def.type))
  const narrowed = [options.filter(isNamed), options.filter(hasShape), options]
  return narrowed.find(members => members.length > 0) ?? [undefined]
}

function accepts(type: any, value: unknown): boolean {
  try {
    // The caller's code can change its input.
    return type.safeParse(copyOf(value)).success
  } catch {
    return false
  }
}

/** Combines two results for one stored value. A value is masked if one of them has masked it. */
function combined(one: any, other: any, fields: 'both' | 'either'): unknown {
  if (one === undefined) return fields === 'both' ? undefined : other
  if (other === undefined) return fields === 'both' ? undefined : one
  if (Array.isArray(one)) return one.map((item, at) => combined(item, other[at], fields))
  if (!hasFields(one)) return other === MASK ? other : one
  const at = (object: any, name: string) => (Object.hasOwn(object, name) ? object[name] : undefined)
  const names = Object.keys({ ...one, ...other })
  const entries = names.map(name => [name, combined(at(one, name), at(other, name), fields)])
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined))
}
