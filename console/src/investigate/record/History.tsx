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

const REVISIONS_MAX = 25
const DIFFERENCES_MAX = 200

interface Props {
  source: Source
  record: StoredRecord
  question: Question
}

/** Objects are compared field by field, and arrays as a whole, as in `blockdb diff`. */
function differences(before: StoredRecord | undefined, after: StoredRecord) {
  const [old, now] = [flatten(before?.document ?? {}), flatten(after.document)]
  // `_change` describes how a followed row was changed, and differs in every revision.
  const isFollowed = own(own(after.document, '_change'), 'lsn') !== undefined
  return [...new Set([...now.keys(), ...old.keys()])]
    .filter(path => !(isFollowed && path.startsWith('_change.')))
    .map(path => ({ path, old: old.get(path), now: now.get(path) }))
    .filter(it => !isSame(it.old, it.now))
}

/** Whether a migration has changed the column at `path`. An update cannot add or remove a column. */
function isMigrated(before: StoredRecord | undefined, after: StoredRecord, path: string): boolean {
  const column = path.split('.')[0] ?? path
  const change = (record: StoredRecord, field: string) =>
    own(own(record.document, '_change'), field)
  const lists = (record: StoredRecord, field: string) => {
    const names = change(record, field)
    return Array.isArray(names) ? names.includes(column) : own(names, column) !== undefined
  }
  const knowsIt = (record: StoredRecord) =>
    change(record, 'lsn') !== undefined &&
    change(record, 'ended') === undefined &&
    !lists(record, 'missing') &&
    !lists(record, 'hashed')
  if (lists(after, 'migrated')) return true
  if (!before || !knowsIt(before) || !knowsIt(after)) return false
  const now = own(after.document, column)
  return own(before.document, column) === undefined ? now === null : now === undefined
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
  const change = own(record.document, '_change')
  const [user, operation] = [own(change, 'user'), own(change, 'op')]
  // A followed row can be stored long after its commit in the source.
  const time = tagged(own(change, 'time'), '$timestamp') ?? record.timestamp
  const changed = differences(before, record)
  const missing = record.revision - (before?.revision ?? 0) - 1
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
      {changed.length === 0 && <p class="muted small">No field has changed.</p>}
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
                {isMigrated(before, record, path) && <Badge>by a migration</Badge>}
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
