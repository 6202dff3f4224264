// The newest events of the audit log. Investigate has all of them.

import type { JSX } from 'preact'
import { collectionPath, STATE_SILENCE_MS_MAX } from '../api/client'
import { own } from '../api/json'
import { useSession } from '../api/session'
import type { Page, StoredRecord } from '../api/types'
import { link } from '../ui/address'
import { formatTime } from '../ui/format'
import { Badge, Card, Loaded, Table, type Tone } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'

const NEWEST = { sort: ['-$seq'], limit: 10 }
const TONES = new Map<string, Tone>([
  ['refused', 'warn'],
  ['failed', 'bad'],
])

export function AuditLog(): JSX.Element {
  const { client } = useSession()
  const load = useLoad(
    signal =>
      client.json<Page>(collectionPath('_audit', 'find'), {
        body: NEWEST,
        signal,
        silenceMsMax: STATE_SILENCE_MS_MAX,
      }),
    [client],
    { everyMs: 10_000 },
  )
  const all = (
    <a class="button small" href={link('investigate', { collection: '_audit' })}>
      Investigate all events
    </a>
  )
  return (
    <Card title="Audit log" aside={all}>
      <Loaded load={load}>
        {({ records }) => (
          <Table label="Table of the newest events">
            <thead>
              <tr>
                <th>Time (UTC)</th>
                <th>User</th>
                <th>Operation</th>
                <th>Object</th>
                <th>Outcome</th>
                <th>From</th>
              </tr>
            </thead>
            <tbody class="operate-lines">
              {records.map(record => (
                <EventRow key={record.seq} record={record} />
              ))}
            </tbody>
          </Table>
        )}
      </Loaded>
    </Card>
  )
}

function EventRow({ record }: { record: StoredRecord }): JSX.Element {
  const field = (name: string) => String(own(record.document, name) ?? '–')
  const cell = (name: string) => (
    <td>
      <Text text={field(name)} lengthMax={60} />
    </td>
  )
  return (
    <tr>
      <td class="mono muted">{formatTime(record.timestamp)}</td>
      {cell('user')}
      {cell('operation')}
      {cell('object')}
      <td>
        <Badge tone={TONES.get(field('outcome')) ?? 'neutral'}>{field('outcome')}</Badge>
      </td>
      {cell('from')}
    </tr>
  )
}
