// The fields of the found records, and the most frequent values of each. A search also finds those of other records.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { hasFields, type Json } from '../api/json'
import type { KnownFields } from '../api/types'
import { counted, formatCount } from '../ui/format'
import { Icon } from '../ui/Icon'
import { Loaded } from '../ui/parts'
import { Text, visible } from '../ui/Text'
import type { Load } from '../ui/useLoad'
import { differs } from './question/conditions'
import { type Field, labelOf } from './question/fields'
import type { Ask } from './question/question'
import { type Inquiry, useDetail } from './useAnswer'
import { type Narrow, Value, ValueButton } from './Value'

const VALUES_MAX = 8
const FIELDS_MAX = 60

interface Props {
  inquiry: Inquiry
  count: Load<number>
  fields: Field[]
  known: KnownFields | undefined
  columns: string[]
  ask: Ask
  narrow: Narrow
}

export function FieldList(props: Props): JSX.Element {
  const { inquiry, columns, known, ask } = props
  const [opened, setOpened] = useState<string[]>([])
  const [search, setSearch] = useState('')
  const hasActor = columns.includes('$actor') || inquiry.answer?.page.records.some(it => it.actor)
  const own = [...(hasActor ? [{ path: '$actor', isArray: false }] : []), ...props.fields]
  const paths = new Set(own.map(it => it.path))
  const others = (known?.fields ?? [])
    .filter(it => !paths.has(it.path))
    .map(it => ({ path: it.path, isArray: Boolean(it.types.array) }))
  const found = (search ? [...own, ...others] : own).filter(({ path }) =>
    labelOf(path).toLowerCase().includes(search.toLowerCase()),
  )
  const toggled = (list: string[], path: string) =>
    list.includes(path) ? list.filter(it => it !== path) : [...list, path]
  return (
    <section class="card fields" aria-label="Fields">
      <div class="card-head">
        <h2>Fields</h2>
      </div>
      {(own.length > 15 || others.length > 0 || search) && (
        <input
          class="input"
          aria-label="Find a field"
          placeholder="Find a field"
          value={search}
          onInput={event => setSearch(event.currentTarget.value)}
        />
      )}
      <ul>
        {found.slice(0, FIELDS_MAX).map(({ path, isArray }) => {
          const name = <Text text={labelOf(path)} lengthMax={80} />
          return (
            <li key={path}>
              <div class="field">
                <button
                  type="button"
                  class="field-name"
                  aria-expanded={opened.includes(path)}
                  onClick={() => setOpened(toggled(opened, path))}
                >
                  <Icon name="right" />
                  {name}
                </button>
                <button
                  type="button"
                  class="field-action"
                  title="Show as a column"
                  aria-label={`Column ${visible(labelOf(path))}`}
                  aria-pressed={columns.includes(path)}
                  disabled={columns.length === 1 && columns.includes(path)}
                  onClick={() => ask({ columns: toggled(columns, path) })}
                >
                  <Icon name="columns" />
                </button>
              </div>
              {opened.includes(path) && <TopValues {...props} path={path} isArray={isArray} />}
            </li>
          )
        })}
      </ul>
      {found.length > FIELDS_MAX && (
        <p class="loading">and {formatCount(found.length - FIELDS_MAX)} more</p>
      )}
      {!search && others.length > 0 && (
        <p class="loading">Other records have {counted(others.length, 'more field')}</p>
      )}
      {search && known && !known.complete && (
        <p class="loading">Searched the newest {counted(known.records, 'record')}</p>
      )}
    </section>
  )
}

/** The value of a group. The server nests it at the dots of `name`, and it can be an object itself. */
function groupValue(by: Json | undefined, name: string): Json {
  let [value, rest] = [by, labelOf(name).replace(/^\\\$/, '$').length]
  while (hasFields(value) && rest >= 0) {
    const [step, inner] = Object.entries(value)[0] as [string, Json]
    value = inner
    rest = name.startsWith('$') ? -1 : rest - step.length - 1
  }
  return value ?? null
}

function TopValues({
  inquiry,
  count,
  path,
  isArray,
  narrow,
}: Props & { path: string; isArray: boolean }) {
  const load = useDetail(inquiry, async ({ selection }, signal) => {
    const by = isArray ? `$each(${path})` : path
    const body = { ...selection, by: [by], sort: ['-count'], limit: VALUES_MAX + 1 }
    const groups = await inquiry.source.aggregate(body, signal)
    return groups.map(group => ({ value: groupValue(group.by, by), count: group.count }))
  })
  if (!inquiry.answer) return null
  return (
    <Loaded load={load}>
      {groups => (
        <ul class="top-values" aria-label={`Most frequent values of ${visible(labelOf(path))}`}>
          {groups.slice(0, VALUES_MAX).map((group, index) => {
            // The group of null also has the empty arrays, which a filter for null does not match.
            const canFilter = !(isArray && group.value === null)
            return (
              <li key={index}>
                <span
                  class="share"
                  style={{ width: `${(100 * group.count) / (count.value || Infinity)}%` }}
                />
                {canFilter ? (
                  <ValueButton path={path} value={group.value} narrow={narrow} />
                ) : (
                  <span class="value">
                    <Value value={null} />
                  </span>
                )}
                <span class="number muted">{formatCount(group.count)}</span>
                {canFilter && (
                  <button
                    type="button"
                    class="field-action"
                    title="Leave out this value"
                    aria-label={`Leave out ${visible(JSON.stringify(group.value).slice(0, 80))}`}
                    onClick={() => narrow(differs(path, group.value))}
                  >
                    <Icon name="minus" />
                  </button>
                )}
              </li>
            )
          })}
          {groups.length === 0 && <li class="muted">No values</li>}
          {groups.length > VALUES_MAX && <li class="muted">and rarer values</li>}
        </ul>
      )}
    </Loaded>
  )
}
