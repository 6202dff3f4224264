// Records as a table, and as a list of trees.

import type { JSX } from 'preact'
import { useContext } from 'preact/hooks'
import type { Json } from '../api/json'
import type { KnownFields, StoredRecord } from '../api/types'
import { formatTime } from '../ui/format'
import { Icon } from '../ui/Icon'
import { Badge, Table } from '../ui/parts'
import { Text, visible } from '../ui/Text'
import { flatten, isMostly, labelOf, sortName } from './question/fields'
import { Hits } from './question/hits'
import { type Ask, linkTo, type Question, timeField, timeTarget } from './question/question'
import { toClock } from './question/zone'
import { type Narrow, Tree, ValueButton } from './Value'

interface Props {
  question: Question
  records: StoredRecord[]
  columns: string[]
  known: KnownFields | undefined
  decimals: Map<string, number>
  /** The first field of the sort. */
  sort: string
  ask: Ask
  narrow: Narrow
}

/** The time of a record in the question's zone. A day without a time is the same in all zones. */
function timeOf(record: StoredRecord, question: Question): string {
  const time = timeField(question) ? record.eventTime : record.timestamp
  if (!time || time.length === 'YYYY-MM-DD'.length) return time ?? 'No time'
  return formatTime(toClock(Date.parse(time.replace(' ', 'T')), question.zone))
}

function Opener({ question, record }: { question: Question; record: StoredRecord }): JSX.Element {
  const time = timeOf(record, question)
  return (
    <a
      class="opener"
      href={linkTo({ ...question, record: String(record.seq) })}
      aria-label={`${time}, open ${visible(record.key.slice(0, 80))}`}
    >
      {time}
    </a>
  )
}

function Key({ record, lengthMax }: { record: StoredRecord; lengthMax: number }): JSX.Element {
  // Generated keys begin with their time, so only their end distinguishes neighbours.
  const isGenerated = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(record.key) && lengthMax < 36
  return (
    <>
      <Text text={isGenerated ? `…${record.key.slice(-6)}` : record.key} lengthMax={lengthMax} />{' '}
      {record.revision > 1 && <Badge>rev. {record.revision}</Badge>}
    </>
  )
}

function Heading({
  name,
  target,
  sort,
  ask,
  align,
}: Props & { name: string; target: string; align?: string }) {
  const order = sort === target ? 'ascending' : sort === `-${target}` ? 'descending' : undefined
  const content = (
    <>
      <Text text={name} lengthMax={40} />
      {order && <Icon name={order === 'ascending' ? 'up' : 'down'} />}
    </>
  )
  return (
    <th scope="col" aria-sort={order} class={align}>
      <button
        type="button"
        class="heading"
        title="Sort by this column"
        onClick={() => ask({ sort: order === 'descending' ? target : `-${target}` })}
      >
        {content}
      </button>
    </th>
  )
}

export function RecordTable(props: Props): JSX.Element {
  const { question, records, columns, ask, narrow } = props
  const hits = useContext(Hits)
  const types = new Map(
    columns.map(path => [path, props.known?.fields.find(it => it.path === path)]),
  )
  const known = (path: string) => types.get(path)
  const target = (path: string) =>
    path === timeField(question) ? timeTarget(question) : sortName(path)
  const align = (path: string) =>
    isMostly(known(path), 'number', 'decimal') ? 'number' : undefined
  // A hit that no column shows gets a column of its own.
  const hiddenHit = (values: Map<string, Json>) => {
    const hasHit = ([, value]: [string, Json]) =>
      hits?.test(typeof value === 'string' ? value : JSON.stringify(value))
    const found = hits ? [...values].filter(hasHit) : []
    return found.some(([path]) => columns.includes(path)) ? undefined : found[0]
  }
  const rows = records.map(record => {
    const values = flatten(record.document)
    return { record, values, hit: hiddenHit(values) }
  })
  const hasHits = rows.some(row => row.hit)
  return (
    <Table label="Table of records">
      <thead>
        <tr>
          <Heading
            {...props}
            name={`${labelOf(timeField(question)) || 'Stored'} (${question.zone})`}
            target={timeField(question) ? timeTarget(question) : '$seq'}
          />
          <Heading {...props} name="Key" target="$key" />
          {hasHits && <th scope="col">Found in</th>}
          {columns.map(path => (
            <Heading
              {...props}
              key={path}
              name={labelOf(path)}
              target={target(path)}
              align={align(path)}
            />
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map(({ record, values, hit }) => {
          if (record.actor) values.set('$actor', record.actor)
          const open = ({ target }: Event) => {
            if (!(target as Element).closest('a, button')) ask({ record: String(record.seq) })
          }
          return (
            <tr
              key={record.seq}
              aria-current={String(record.seq) === question.record}
              onClick={open}
            >
              <td>
                <Opener question={question} record={record} />
              </td>
              <td class="muted">
                <Key record={record} lengthMax={32} />
              </td>
              {hasHits && (
                <td>
                  {hit && (
                    <>
                      <span class="muted small hit-field">
                        <Text text={labelOf(hit[0])} lengthMax={60} />
                      </span>
                      <ValueButton
                        path={hit[0]}
                        value={hit[1]}
                        narrow={narrow}
                        tabIndex={-1}
                        startsAtHit
                      />
                    </>
                  )}
                </td>
              )}
              {columns.map(path => {
                const value = values.get(path)
                // The keyboard reaches the same values in the open record, with far fewer stops.
                return (
                  <td key={path} class={align(path)}>
                    {value !== undefined && (
                      <ValueButton
                        {...{ path, value, narrow }}
                        decimals={props.decimals.get(path)}
                        tabIndex={-1}
                        startsAtHit
                      />
                    )}
                  </td>
                )
              })}
            </tr>
          )
        })}
      </tbody>
    </Table>
  )
}

export function RecordList({ question, records, narrow }: Props): JSX.Element {
  return (
    <ol class="record-list">
      {records.map(record => (
        <li key={record.seq} aria-current={String(record.seq) === question.record}>
          <p class="row">
            <Opener question={question} record={record} />
            <span class="muted">
              <Key record={record} lengthMax={200} />
            </span>
          </p>
          <Tree value={record.document} narrow={narrow} />
        </li>
      ))}
    </ol>
  )
}
