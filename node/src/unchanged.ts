// Keeps the stored form of each value that the function of `update` has not changed. A read can lose it: the float 12.0
// becomes the number 12, and a model can convert, mask or replace a value.
//
// A value is unchanged if it is equal before and after the function. The model must read the function's result from the
// document with the kept values. So a wrong match cannot undo a change.

import { types } from 'node:util'
import { type BlockDBError, invalid } from './errors.js'
import type { Steps } from './line.js'
import type { Update } from './models.js'
import { hasFields, hasParts, positionsOf, textOf } from './pairing.js'
import type { Reader } from './reader.js'
import type { Document } from './record.js'
import { readRecord } from './records.js'
import { put } from './shapes.js'

/** A value that the function gets, as it was before the function ran. */
interface Origin {
  read: unknown
  /** The content of `read`, which the function can change in place. */
  text: string
  /** It is `undefined` for a default, and for an item whose stored item is not certain. */
  stored: unknown
  /** Set if both `read` and `stored` are objects. */
  fields?: Map<string, Origin>
  /** Set if both are arrays. `positions` has the position in `stored` of each item. */
  list?: { items: Origin[]; positions: (number | undefined)[] }
}

/** The origins of the objects that the function gets. */
type Known = ReadonlyMap<unknown, Origin | undefined>

/** One value after the function has run, in the three forms that `Update` describes. */
type Forms = Pick<Update, 'given' | 'parsed' | 'whole'>

/** Returns the stored document of the record that `answer` has just read as `read`, unless the read has lost nothing. */
export function exactDocumentIn(
  answer: Reader,
  read: object | undefined,
  hasModel: boolean,
): object | undefined {
  if (!hasModel && !answer.hasWholeFloat) return undefined
  const stored = readRecord(answer.exact())?.document
  return answer.hasWholeFloat || isConverted(stored, read) ? stored : undefined
}

/** Whether a model may have done more than to hide fields and add defaults. */
function isConverted(stored: unknown, read: unknown, isInList = false): boolean {
  if (stored === read) return false
  if (Array.isArray(stored) && Array.isArray(read)) {
    if (stored.length !== read.length) return true
    return stored.some((item, at) => isConverted(item, read[at], true))
  }
  if (!hasFields(stored) || !hasFields(read)) return textOf(stored) !== textOf(read)
  // In a list, a missing field can also mean that the model has put another item in this place.
  return Object.keys(stored).some(name =>
    Object.hasOwn(read, name) ? isConverted(stored[name], read[name], isInList) : isInList,
  )
}

/** The stored values of one document. */
export class Unchanged {
  /** The function can move objects, arrays and times, so a path does not identify them. */
  readonly #origins = new Map<unknown, Origin | undefined>()
  readonly #root: Origin
  /** The values that contain the current one. The writer refuses a document that contains itself. */
  readonly #outer = new Set<unknown>()

  /** Notes the document `read`, which is made of `stored`, before the function changes it. */
  constructor(stored: object, read: object) {
    this.#root = this.#note(stored, read)
  }

  /**
   * Writes the result with the stored values. The schema can refuse one, for example because it belongs to
   * another member of a union. Its top-level field then gets the model's value.
   */
  *writeSteps(update: Update, write: (document: unknown) => unknown): Steps<string> {
    const { whole } = update
    const attempts: string[][] = [[]]
    for (const refused of attempts) {
      const kept = this.#keptIn(update, refused)
      if (kept === whole) continue
      try {
        return yield write(kept)
      } catch (error) {
        const { code, errors } = error as BlockDBError
        if (code !== 'schema_violation') throw error
        // Each new attempt keeps fewer fields, so the loop ends. A rule such as `anyOf` names no field.
        const names = keptNames(kept as Document, whole)
        const isNamed = (name: string) =>
          errors.some(({ path }) => `${path}.`.startsWith(`${name}.`))
        if (names.some(isNamed)) attempts.push([...refused, ...names.filter(isNamed)])
        else if (refused.length === 0) attempts.push(...names.map(name => [name]))
      }
    }
    return yield write(whole)
  }

  /** Returns the document to write. The top-level fields `refused` get the model's values. */
  #keptIn(update: Update, refused: string[]): unknown {
    const { whole, isReadFrom } = update
    const kept = update.given === undefined ? whole : this.#keep(update, this.#root)
    if (kept === whole || !hasFields(kept) || !hasFields(whole)) return whole
    const names = keptNames(kept, whole).filter(name => !refused.includes(name))
    if (names.length === 0) return whole
    const keeping = (chosen: string[]) => ({
      ...whole,
      ...Object.fromEntries(chosen.map(name => [name, kept[name]])),
    })
    const keepingAllBut = (left: string[]) => keeping(names.filter(name => !left.includes(name)))

    // The precision that JavaScript lacks makes no difference to a model.
    const converted = names.filter(name => !isRoughlyEqual(kept[name], fieldOf(whole, name)))
    const all = keeping(names)
    if (converted.length === 0 || isReadFrom(all)) return all

    // Some fields can only be kept together, such as an amount and its unit. So first leave out as little as possible.
    const single = converted.find(name => isReadFrom(keepingAllBut([name])))
    if (single !== undefined) return keepingAllBut([single])
    let left = converted
    for (const name of converted) {
      const fewer = left.filter(other => other !== name)
      if (isReadFrom(keepingAllBut(fewer))) left = fewer
    }
    return keepingAllBut(left)
  }

  #note(stored: unknown, read: unknown): Origin {
    const origin: Origin = { read, text: textOf(read), stored }
    if (Array.isArray(stored) && Array.isArray(read)) {
      const positions = positionsOf(stored, read)
      const items = read.map((item, at) => this.#note(stored[positions[at] ?? -1], item))
      origin.list = { items, positions }
    } else if (hasFields(stored) && hasFields(read)) {
      const names = Object.keys(stored).filter(name => Object.hasOwn(read, name))
      origin.fields = new Map(names.map(name => [name, this.#note(stored[name], read[name])]))
    }
    // A model can return one object in several places. It then identifies none of them.
    if (hasParts(read) || (types.isDate(read) && types.isDate(stored))) {
      this.#origins.set(read, this.#origins.has(read) ? undefined : origin)
    }
    return origin
  }

  /** Returns `forms.whole` with the stored values, and does not change it. `earlier` was in its place. */
  #keep(forms: Forms, earlier: Origin | undefined): unknown {
    const { given, whole } = forms
    const moved = this.#origins.get(given)
    if (!hasParts(whole)) {
      const origin = [earlier, moved].find(each => isUnchanged(forms, each))
      return origin === undefined ? whole : origin.stored
    }
    if (this.#outer.has(whole)) return whole
    const origin = moved ?? earlier
    // The model has made an object or an array of something else.
    if (!origin?.fields && !origin?.list && isUnchanged(forms, origin)) return origin?.stored
    this.#outer.add(whole)
    const kept = Array.isArray(whole)
      ? this.#keepItems(whole, forms, origin)
      : this.#keepFields(whole, forms, origin)
    this.#outer.delete(whole)
    return kept
  }

  #keepFields(whole: Document, forms: Forms, origin: Origin | undefined): Document {
    let copy: Document | undefined
    for (const name of new Set([...Object.keys(whole), ...(origin?.fields?.keys() ?? [])])) {
      const field = {
        given: fieldOf(forms.given, name),
        parsed: fieldOf(forms.parsed, name),
        whole: fieldOf(whole, name),
      }
      // A hidden field was put back without its precision.
      const stored = fieldOf(origin?.stored, name)
      const isHidden = field.parsed === undefined && field.whole !== undefined
      const kept =
        isHidden && isRoughlyEqual(stored, field.whole)
          ? stored
          : this.#keep(field, origin?.fields?.get(name))
      if (!Object.is(kept, field.whole)) put((copy ??= { ...whole }), name, kept)
    }
    return copy ?? whole
  }

  #keepItems(whole: unknown[], forms: Forms, origin: Origin | undefined): unknown[] {
    const parsed = Array.isArray(forms.parsed) ? forms.parsed : whole
    const given = Array.isArray(forms.given) ? forms.given : parsed
    const keep = (at: number, source: number, earlier: Origin | undefined) =>
      this.#keep({ given: given[source], parsed: parsed[at], whole: whole[at] }, earlier)

    // An unchanged list keeps its order, and the items that the model leaves out. The others get their defaults.
    if (origin?.list && isUnchanged(forms, origin)) {
      const { items, positions } = origin.list
      const kept = [...(origin.stored as unknown[])]
      for (const [at, position] of positions.entries()) {
        if (position !== undefined) kept[position] = keep(at, at, items[at])
      }
      return kept
    }
    const earlier = originsOf(given, origin?.list?.items ?? [], this.#origins)
    const sources = positionsOf(given, parsed)
    return sources.map((source, at) =>
      source === undefined ? whole[at] : keep(at, source, earlier[source]),
    )
  }
}

/** The parsed value must be equal too, because a model can compute it from a field that has changed. */
function isUnchanged({ given, parsed }: Forms, origin: Origin | undefined): boolean {
  if (origin?.stored === undefined) return false
  return textOf(given) === origin.text && (parsed === given || textOf(parsed) === origin.text)
}

/** Returns the origin of each item of a changed list, or `undefined` if it is not certain. Throws if a value can be lost. */
function originsOf(items: unknown[], earlier: Origin[], known: Known): (Origin | undefined)[] {
  const origins: (Origin | undefined)[] = items.map(() => undefined)
  const unused = new Set(earlier)
  const unpaired = () => [...items.keys()].filter(at => origins[at] === undefined)

  /** Pairs equal keys in their order. If the function has removed one of several, they must have one stored form. */
  function pairBy(keyOfOrigin: (origin: Origin) => unknown, keyOf: (item: unknown) => unknown) {
    const groups = groupedBy([...unused], keyOfOrigin)
    for (const [key, positions] of groupedBy(unpaired(), at => keyOf(items[at]))) {
      const equal = groups.get(key) ?? []
      const isAmbiguous =
        positions.length < equal.length && new Set(equal.map(each => textOf(each.stored))).size > 1
      if (isAmbiguous) continue
      for (const [index, at] of positions.slice(0, equal.length).entries()) {
        origins[at] = equal[index]
        unused.delete(equal[index] as Origin)
      }
    }
  }
  pairBy(
    origin => origin.read,
    item => item,
  )
  pairBy(origin => origin.text, textOf)

  // Each remaining object is new, or a changed copy of a removed item, as `map` with a spread makes it.
  if (unused.size === 0) return origins
  const texts = new Set(earlier.map(origin => origin.text))
  const isMade = (item: unknown) => hasParts(item) && !known.get(item) && !texts.has(textOf(item))
  const made = unpaired().filter(at => isMade(items[at]))
  if (made.length === 0) return origins
  for (const { at, origin } of copiesAmong(made, items, earlier, unused)) origins[at] = origin
  const added = made.map(at => ({ item: items[at], partner: origins[at] }))
  checkNothingLost(added, [...unused], known)
  return origins
}

/**
 * Returns those of the positions `made` that have a changed copy of a `removed` item. Only the fields that the model does
 * not convert count. One must have a value that only these two items share, and at least half must be equal.
 */
function copiesAmong(made: number[], items: unknown[], earlier: Origin[], removed: Set<Origin>) {
  const keyOf = (name: string, text: string) => JSON.stringify([name, text])
  const keysOf = (item: unknown) => partsIn(item).map(([name, part]) => keyOf(name, textOf(part)))
  const keys = items.map(keysOf)
  const later = groupedBy(keys.flat(), key => key)
  const fields = earlier.flatMap(origin =>
    [...partsOf(origin)].map(([name, part]) => ({ origin, part, key: keyOf(name, part.text) })),
  )
  const owners = groupedBy(fields, field => field.key)

  const pairs = made.flatMap(at => {
    const candidates = (keys[at] as string[]).flatMap(key => {
      const sharing = owners.get(key)
      if (sharing?.length !== 1 || later.get(key)?.length !== 1) return []
      const { origin, part } = sharing[0] as (typeof fields)[number]
      return removed.has(origin) && !isConverted(part.stored, part.read) ? [origin] : []
    })
    // An item with two possible partners gets neither.
    const [origin, other] = new Set(candidates)
    return origin && !other && isHalfEqual(items[at], origin) ? [{ at, origin }] : []
  })
  const byOrigin = groupedBy(pairs, pair => pair.origin)
  return pairs.filter(({ origin }) => byOrigin.get(origin)?.length === 1)
}

/** Whether at least half of the fields are equal. Converted fields and defaults do not count. */
function isHalfEqual(item: unknown, origin: Origin): boolean {
  const parts = new Map(partsIn(item))
  const plain = [...partsOf(origin)].filter(([, part]) => !isConverted(part.stored, part.read))
  const equal = plain.filter(([name, part]) => textOf(parts.get(name)) === part.text)
  const added = [...parts.keys()].filter(name => !Object.hasOwn(origin.read as object, name))
  return 2 * equal.length >= plain.length + added.length
}

/**
 * Throws if an `added` item has what the model shows for a lossy value of a `removed` one without a copy, in the same field.
 * A pair can be wrong, so a copy must not have the lossy value of any item but its partner.
 */
function checkNothingLost(
  added: { item: unknown; partner: Origin | undefined }[],
  removed: Origin[],
  known: Known,
): void {
  const lossyIn = (origins: Origin[]) => new Set(origins.flatMap(it => valuesIn(it, [], isLossy)))
  const lossy = lossyIn(removed)
  if (lossy.size === 0) return
  const partners = new Set(added.map(({ partner }) => partner))
  const left = lossyIn(removed.filter(origin => !partners.has(origin)))

  const outer = new Set<unknown>()
  function check(value: unknown, path: string[], isAtRisk: (key: string) => boolean): void {
    // An object that the function has only moved keeps its own stored values.
    if (known.get(value) || outer.has(value)) return
    if (isAtRisk(JSON.stringify([path, textOf(value)]))) {
      const place = path.length === 0 ? 'a value' : `the field "${path.join('.')}"`
      throw invalid(
        `the update removes an item of a list and adds one that can be its copy. The model reads ${place} of ` +
          'both as the same, but another value is stored, which a copy would lose; change the item in place, ' +
          'or remove and add the items in two writes',
      )
    }
    outer.add(value)
    for (const [name, part] of partsIn(value)) {
      check(part, Array.isArray(value) ? path : [...path, name], isAtRisk)
    }
    outer.delete(value)
  }
  for (const { item, partner } of added) {
    const inherited = new Set(partner && valuesIn(partner, [], () => true))
    check(item, [], key => (partner ? lossy : left).has(key) && !inherited.has(key))
  }
}

/** Returns the chosen values on all levels, each as a text with its path. A path leads through a list without a position. */
function valuesIn(origin: Origin, path: string[], isChosen: (origin: Origin) => boolean): string[] {
  const inner = [...partsOf(origin)].flatMap(([name, part]) =>
    valuesIn(part, origin.list ? path : [...path, name], isChosen),
  )
  return isChosen(origin) ? [JSON.stringify([path, origin.text]), ...inner] : inner
}

/** Whether the model reads a text as another text, apart from case and surrounding space, or a list as a shorter one. */
function isLossy({ stored, read, list }: Origin): boolean {
  if (list) return list.items.length < (stored as unknown[]).length
  if (typeof stored !== 'string' || typeof read !== 'string') return false
  return stored.trim().toLowerCase() !== read.trim().toLowerCase()
}

/** Returns the origins of the fields of an object, or of the items of a list. */
function partsOf({ fields, list }: Origin): Map<string, Origin> {
  return fields ?? new Map(Object.entries(list?.items ?? []))
}

function partsIn(value: unknown): [string, unknown][] {
  return hasParts(value) ? Object.entries(value).filter(([, part]) => part !== undefined) : []
}

/** Returns the top-level fields in which `kept` has stored values. */
function keptNames(kept: Document, whole: unknown): string[] {
  return Object.keys(kept).filter(name => !Object.is(kept[name], fieldOf(whole, name)))
}

function groupedBy<T>(values: T[], keyOf: (value: T) => unknown): Map<unknown, T[]> {
  const groups = new Map<unknown, T[]>()
  for (const value of values) {
    const key = keyOf(value)
    const group = groups.get(key) ?? []
    group.push(value)
    groups.set(key, group)
  }
  return groups
}

function isRoughlyEqual(one: unknown, other: unknown): boolean {
  return textOf(one, 'ms') === textOf(other, 'ms')
}

function fieldOf(object: unknown, name: string): unknown {
  return hasFields(object) && Object.hasOwn(object, name) ? object[name] : undefined
}
