// Finds the types of zod 4 that read the parts of a document. Any other type, and `undefined`, accepts all fields.

/** The types whose values have no parts. */
export const SCALARS = ['string', 'number', 'bigint', 'boolean', 'date', 'null', 'enum', 'literal']

/** Returns `types` without wrappers, such as `optional`. A union gives the member that reads `value`, or else all members. */
export function readersOf(types: unknown[], value: unknown): unknown[] {
  return types.flatMap((type: any) => {
    const definition = type?._zod?.def
    switch (definition?.type) {
      case 'union':
        return readersOf(membersOf(definition.options, value), value)
      case 'intersection':
        return readersOf([definition.left, definition.right], value)
      case 'lazy':
        return readersOf([type._zod.innerType], value)
      case 'pipe': {
        const isTransform = definition.out._zod.def.type === 'transform'
        return readersOf([isTransform ? definition.in : definition.out], value)
      }
      default:
        return definition?.innerType ? readersOf([definition.innerType], value) : [type]
    }
  })
}

function membersOf(members: any[], value: unknown): unknown[] {
  if (value === undefined) return members
  const member = members.find(each => each.safeParse(value).success)
  return member === undefined ? members : [member]
}

/** Returns the types of a field or an item, given by its name or position. There are none if `readers` lack it. */
export function typesAt(readers: unknown[], place: string | number): unknown[] {
  const isItem = typeof place === 'number'
  return readers
    .flatMap((type: any) => {
      const definition = type?._zod?.def
      switch (definition?.type) {
        case 'object': {
          if (isItem) return []
          if (Object.hasOwn(definition.shape, place)) return [definition.shape[place]]
          return definition.catchall ? [definition.catchall] : []
        }
        case 'record':
          return isItem ? [] : [definition.valueType]
        case 'array':
          return isItem ? [definition.element] : []
        case 'tuple':
          return isItem ? [definition.items[place] ?? definition.rest] : []
        default:
          return SCALARS.includes(definition?.type) ? [] : [undefined]
      }
    })
    .filter(type => type?._zod?.def.type !== 'never')
}
