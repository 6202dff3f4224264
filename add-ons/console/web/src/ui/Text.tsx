// Shows text from the database. Such text can contain characters that are invisible or that reorder
// their neighbours, so that `evil<U+202E>fdp.exe` looks like a PDF file.

import type { JSX } from 'preact'

const HIDDEN = /([\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}])/gu
const NAMES: Record<string, string> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

function nameOf(character: string): string {
  const code = character.codePointAt(0) ?? 0
  return NAMES[character] ?? `U+${code.toString(16).toUpperCase().padStart(4, '0')}`
}

/** `text` with names for hidden characters, for attributes and options, which take no elements. */
export function visible(text: string): string {
  return text.replace(HIDDEN, character => `‹${nameOf(character)}›`)
}

/** The characters before a hit that remain if the beginning of a text is cut. */
const CONTEXT = 20

function withNames(text: string): (string | JSX.Element)[] {
  return text.split(HIDDEN).map((part, index) =>
    index % 2 === 0 ? (
      part
    ) : (
      <span key={index} class="hidden-character">
        {nameOf(part)}
      </span>
    ),
  )
}

interface Props {
  text: string
  lengthMax?: number
  /** Marks the matches of this pattern, which must be one group. */
  hits?: RegExp
  /** Cuts the beginning if the first hit comes late. */
  startsAtHit?: boolean
}

/** Shows `text`, or `lengthMax` of its characters, with a mark for each hidden character. */
export function Text({ text, lengthMax, hits, startsAtHit }: Props): JSX.Element {
  const start = hits && startsAtHit ? text.search(hits) - CONTEXT : 0
  const rest = start > 0 ? `…${text.slice(start).replace(/^[\udc00-\udfff]/, '')}` : text
  const isCut = lengthMax !== undefined && rest.length > lengthMax
  const shown = isCut ? `${rest.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, '')}…` : rest
  return (
    <bdi dir="ltr" class="text">
      {(hits ? shown.split(hits) : [shown]).map((part, index) =>
        index % 2 === 0 ? withNames(part) : <mark key={index}>{withNames(part)}</mark>,
      )}
    </bdi>
  )
}
