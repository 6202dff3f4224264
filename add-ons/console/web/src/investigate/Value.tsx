// One value of a document, and a document as a tree. A click on a value filters by it.

import type { JSX } from 'preact'
import { useContext, useState } from 'preact/hooks'
import { hasFields, type Json, type JsonObject, tagged } from '../api/json'
import { counted } from '../ui/format'
import { Text } from '../ui/Text'
import { type Condition, equals } from './question/conditions'
import { pathOf } from './question/fields'
import { Hits } from './question/hits'

/** Adds a condition to the filter. */
export type Narrow = (condition: Condition) => void

/** Large documents are shown in parts, so that the page stays responsive. */
const ENTRIES_STEP = 100
const LENGTH_MAX = 1000
const OPEN_DEPTH = 2

interface ValueProps {
  value: Json
  lengthMax?: number
  /** Puts quotes around every text. Otherwise only texts that look like another type have them. */
  isQuoted?: boolean
  /** A number with fewer decimals gets zeros. */
  decimals?: number
  hits?: RegExp
  startsAtHit?: boolean
}

export function Value({
  value,
  lengthMax = 120,
  isQuoted,
  decimals = 0,
  ...marks
}: ValueProps): JSX.Element {
  if (typeof value === 'string') {
    const isAmbiguous = /^(|null|true|false|-?\d+(\.\d+)?|[\s"[{].*|.*\s)$/s.test(
      value.slice(0, 200),
    )
    return (
      <Text
        text={isQuoted || isAmbiguous ? `"${value}"` : value}
        lengthMax={lengthMax}
        {...marks}
      />
    )
  }
  const written = tagged(value, '$timestamp') ?? JSON.stringify(value)
  const text = written.replace(/(?<=^-?\d+\.)\d+$/, digits => digits.padEnd(decimals, '0'))
  return (
    <span class={value === null ? 'literal muted' : 'literal'}>
      <Text text={text} lengthMax={lengthMax} {...marks} />
    </span>
  )
}

export function ValueButton(
  props: ValueProps & { path: string; narrow: Narrow; tabIndex?: number },
) {
  const { value, lengthMax, isQuoted, decimals, startsAtHit } = props
  const hits = useContext(Hits)
  return (
    <button
      type="button"
      class="value"
      title="Show only records with this value"
      tabIndex={props.tabIndex}
      onClick={() => props.narrow(equals(props.path, props.value))}
    >
      <Value {...{ value, lengthMax, isQuoted, decimals, hits, startsAtHit }} />
    </button>
  )
}

interface TreeProps {
  value: JsonObject | Json[]
  narrow: Narrow
  path?: string
  depth?: number
}

export function Tree({ value, narrow, path, depth = 0 }: TreeProps): JSX.Element {
  const [shown, setShown] = useState(ENTRIES_STEP)
  const entries = Object.entries(value)
  if (entries.length === 0) return <p class="muted small">This document has no fields.</p>
  return (
    <ul class="tree">
      {entries.slice(0, shown).map(([name, inner]) => (
        <li key={name}>
          <Entry
            name={name}
            value={inner}
            // A condition on an array matches its elements, so they have the array's path.
            path={Array.isArray(value) ? (path ?? '') : pathOf(path, name)}
            isInArray={Array.isArray(value)}
            depth={depth + 1}
            narrow={narrow}
          />
        </li>
      ))}
      {entries.length > shown && (
        <li>
          <button type="button" class="link" onClick={() => setShown(shown * 4)}>
            Show more of {counted(entries.length, 'entry', 'entries')}
          </button>
        </li>
      )}
    </ul>
  )
}

function Entry(props: {
  name: string
  value: Json
  path: string
  isInArray: boolean
  depth: number
  narrow: Narrow
}) {
  const { value, path, depth, narrow } = props
  const [isOpen, setOpen] = useState(depth <= OPEN_DEPTH)
  const [isWhole, setWhole] = useState(false)
  const name = (
    <span class="tree-name">
      <Text text={props.name || '""'} lengthMax={200} />
    </span>
  )
  // A filter takes an array in an array as one value.
  if (hasFields(value) || (Array.isArray(value) && value.length > 0 && !props.isInArray)) {
    const size = Object.keys(value).length
    return (
      <details open={isOpen} onToggle={event => setOpen(event.currentTarget.open)}>
        <summary>
          {name} <span class="muted">{Array.isArray(value) ? `[${size}]` : `{${size}}`}</span>
        </summary>
        {isOpen && <Tree value={value} path={path} depth={depth} narrow={narrow} />}
      </details>
    )
  }
  const isLong = !isWhole && JSON.stringify(value).length > LENGTH_MAX
  return (
    <div class="tree-leaf">
      {name}
      <span>
        <ValueButton
          {...{ value, path, narrow }}
          isQuoted
          lengthMax={isWhole ? Infinity : LENGTH_MAX}
        />
        {isLong && (
          <button type="button" class="link" onClick={() => setWhole(true)}>
            Show all
          </button>
        )}
      </span>
    </div>
  )
}
