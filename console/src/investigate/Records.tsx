// Records as a table, and as a list of trees.

import type { JSX } from 'preact'
import type { StoredRecord } from '../api/types'
import { formatTime } from '../ui/format'
import { Icon } from '../ui/Icon'
import { Badge, Table } from '../ui/parts'
import { Text, visible } from '../ui/Text'
import { flatten, labelOf, sortName } from './question/fields'
import { type Ask, linkTo, type Question } from './question/question'
import { type Narrow, Tree, ValueButton } from './Value'

interface Props {
  question: Question
  records: StoredRecord[]
  columns: string[]
  ask: Ask
  narrow: Narrow
}

function Opener({ question, record }: { question: Question; record: StoredRecord }): JSX.Element {
  const time = formatTime(record.timestamp)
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

function Heading({ name, target, question, ask }: Props & { name: string; target: string }) {
  const sort = question.sort || '-$seq'
  const order = sort === target ? 'ascending' : sort === `-${target}` ? 'descending' : undefined
  const content = (
    <>
      <Text text={name} lengthMax={40} />
      {order && <Icon name={order === 'ascending' ? 'up' : 'down'} />}
    </>
  )
  return (
    <th scope="col" aria-sort={order}>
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
  return (
    <Table label="Table of records">
      <thead>
        <tr>
          <Heading {...props} name="Stored (UTC)" target="$seq" />
          <Heading {...props} name="Key" target="$key" />
          {columns.map(path => (
            <Heading {...props} key={path} name={labelOf(path)} target={sortName(path)} />
          ))}
        </tr>
      </thead>
      <tbody>
        {records.map(record => {
          const values = flatten(record.document)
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
              {columns.map(path => {
                const value = values.get(path)
                // The keyboard reaches the same values in the open record, with far fewer stops.
                return (
                  <td key={path}>
                    {value !== undefined && (
                      <ValueButton {...{ path, value, narrow }} tabIndex={-1} />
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
