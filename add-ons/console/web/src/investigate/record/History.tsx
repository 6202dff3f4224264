// The revisions of a key, each with its differences from the one before and with its author.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { isSame, type Json, own, tagged } from '../../api/json'
import type { StoredRecord } from '../../api/types'
import { counted, formatTime } from '../../ui/format'
import { Badge, Loaded } from '../../ui/parts'
import { Text } from '../../ui/Text'
import { useLoad } from '../../ui/useLoad'
import { flatten, labelOf } from '../question/fields'
import { linkTo, type Question } from '../question/question'
import type { Source } from '../Source'
import { Value } from '../Value'
import { columnAuthor, isFollowed, unknownColumns, withAllColumns } from './columns'

const REVISIONS_MAX = 25
const DIFFERENCES_MAX = 200

interface Props {
  source: Source
  record: StoredRecord
  question: Question
}

/** Objects are compared field by field, and arrays as a whole, as in `blockdb diff`. */
function differences(before: StoredRecord | undefined, after: StoredRecord, unknown: string[]) {
  const fields = (record?: StoredRecord) => flatten(record ? withAllColumns(record.document) : {})
  const [old, now] = [fields(before), fields(after)]
  // `_change` describes how a followed row was changed, and differs in every revision.
  const hidden = isFollowed(after.document) ? ['_change', ...unknown] : []
  return [...new Set([...now.keys(), ...old.keys()])]
    .filter(path => !hidden.includes(columnOf(path)))
    .map(path => ({ path, old: old.get(path), now: now.get(path) }))
    .filter(it => !isSame(it.old, it.now))
}

function columnOf(path: string): string {
  return path.split('.')[0] ?? path
}

export function History({ source, record, question }: Props): JSX.Element {
  const [until, setUntil] = useState<number>()
  const load = useLoad(
    async signal => {
      // A filter also reaches the keys `.` and `..`, which a browser removes from a path.
      const filter = { $key: record.key, ...(until && { $seq: { $lte: until } }) }
      const body = { filter, all_revisions: true, sort: ['-$seq'], limit: REVISIONS_MAX + 1 }
      const page = await source.find(body, signal)
      // A page of large documents ends early. Its last revision is only the base of the one before.
      const hasMore = page.records.length > REVISIONS_MAX || page.next_cursor !== null
      const next =
        hasMore && page.records.length === 1
          ? await source.find({ ...body, cursor: page.next_cursor }, signal)
          : undefined
      return { records: [...page.records, ...(next?.records ?? [])], hasMore }
    },
    [source, record.key, until],
  )
  return (
    <Loaded load={load}>
      {({ records, hasMore }) => (
        <>
          <ol class="history">
            {(hasMore ? records.slice(0, -1) : records).map((revision, index) => (
              <li key={revision.seq} aria-current={revision.seq === record.seq}>
                <Revision record={revision} before={records[index + 1]} question={question} />
              </li>
            ))}
          </ol>
          <div class="row">
            {until && (
              <button type="button" class="button small" onClick={() => setUntil(undefined)}>
                Newest revisions
              </button>
            )}
            {hasMore && (
              <button
                type="button"
                class="button small"
                onClick={() => setUntil(records.at(-1)?.seq)}
              >
                Older revisions
              </button>
            )}
          </div>
        </>
      )}
    </Loaded>
  )
}

function Revision({
  record,
  before,
  question,
}: {
  record: StoredRecord
  before?: StoredRecord
  question: Question
}) {
  const change = own(withAllColumns(record.document), '_change')
  const [user, operation] = [own(change, 'user'), own(change, 'op')]
  // A followed row can be stored long after its commit in the source.
  const time = tagged(own(change, 'time'), '$timestamp') ?? record.timestamp
  const unknown = unknownColumns(before?.document, record.document)
  const changed = differences(before, record, unknown)
  const missing = record.revision - (before?.revision ?? 0) - 1
  const authorOf = (path: string) =>
    columnAuthor(missing > 0 ? undefined : before?.document, record.document, columnOf(path))
  const shown = (value: Json) => <Value value={value} isQuoted lengthMax={2000} />
  return (
    <>
      <p class="row">
        <a href={linkTo({ ...question, record: String(record.seq), tab: '' })}>
          Revision {record.revision}
        </a>
        {typeof operation === 'string' && (
          <Badge>
            <Text text={operation} lengthMax={20} />
          </Badge>
        )}
        <span class="muted small push">{formatTime(time)} UTC</span>
      </p>
      <p class="muted small">
        {user != null && (
          <>
            Changed by{' '}
            <b>
              <Value value={user} />
            </b>
            , according to the source.{' '}
          </>
        )}
        {record.actor ? (
          <>
            Written by{' '}
            <b>
              <Text text={record.actor} />
            </b>
            .{' '}
          </>
        ) : (
          user == null && 'Written without a token. '
        )}
        <a href={linkTo({ collection: question.collection, as_of: time })}>
          Show the collection at this point in time
        </a>
      </p>
      {missing > 0 && (
        <p>
          <Badge tone="warn">{counted(missing, 'erased revision')} before this one</Badge>
        </p>
      )}
      {changed.length + unknown.length === 0 && <p class="muted small">No field has changed.</p>}
      {unknown.length > 0 && (
        <p class="muted small">
          It is unknown whether these columns have changed: <Text text={unknown.join(', ')} />
        </p>
      )}
      {changed.length > 0 && (
        <dl class="differences">
          {changed.slice(0, DIFFERENCES_MAX).map(({ path, old, now }) => (
            <div key={path}>
              <dt>
                <Text text={labelOf(path)} lengthMax={200} />
              </dt>
              <dd>
                {old !== undefined && <del>{shown(old)}</del>}
                {now !== undefined && (before ? <ins>{shown(now)}</ins> : shown(now))}
                {authorOf(path) === 'migration' && <Badge>by a migration</Badge>}
                {authorOf(path) === 'unknown' && <Badge>author unknown</Badge>}
              </dd>
            </div>
          ))}
        </dl>
      )}
      {changed.length > DIFFERENCES_MAX && (
        <p class="muted small">and {counted(changed.length - DIFFERENCES_MAX, 'more field')}</p>
      )}
    </>
  )
}
