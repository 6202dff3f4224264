// The places in a text that a search has probably matched. Only the server decides which records match.

import { createContext } from 'preact'
import { isObject, type Json } from '../../api/json'

/** Finds the searched words in the texts that are shown. */
export const Hits = createContext<RegExp | undefined>(undefined)

/** The operands of `$words` that are not negated. */
export function searchesIn(filter: Json): string[] {
  if (Array.isArray(filter)) return filter.flatMap(searchesIn)
  if (!isObject(filter)) return []
  return Object.entries(filter).flatMap(([name, operand]) => {
    if (name === '$words' && typeof operand === 'string') return [operand]
    return name === '$not' ? [] : searchesIn(operand)
  })
}

function patternOf(phrase: string): string {
  const text = phrase.replace(/["“”„]/g, ' ').trim()
  const inner = text.replace(/^\*+|\*+$/g, '').trim()
  const words = inner.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&').replace(/\s+/g, '[^\\p{L}\\p{N}]+')
  // The last letter of a colour code does not belong to the word after it.
  const start = /^[a-z\d]/i.test(text) ? '(?<=^|[^a-z\\d]|\\[[\\d;]*m|%[\\da-f]{2}|\\\\n)' : ''
  return /[\p{L}\p{N}]/u.test(inner)
    ? `${start}${words}${/[a-z\d]$/i.test(text) ? '(?![a-z\\d])' : ''}`
    : ''
}

/** A pattern with one group around each hit. */
export function hitsOf(filter: Json): RegExp | undefined {
  const phrases = searchesIn(filter).flatMap(it => it.match(/(?:["“”„][^"“”„]*["“”„]?|\S)+/g) ?? [])
  const patterns = phrases.map(patternOf).filter(Boolean)
  return patterns.length > 0 ? new RegExp(`(${patterns.join('|')})`, 'iu') : undefined
}
