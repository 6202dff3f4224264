// The databases that the server follows. A server without sources shows nothing here.

import type { JSX } from 'preact'
import { useSession } from '../api/session'
import { formatBytes, formatCount, formatDuration } from '../ui/format'
import { Badge, Card, Loaded, Notice, Table, type Tone } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'

const TONES = {
  standby: 'neutral',
  connecting: 'neutral',
  copying: 'neutral',
  following: 'good',
  waiting: 'warn',
  stopped: 'bad',
} as const satisfies Record<string, Tone>

interface Source {
  name: string
  address: string
  tables: string[]
  state: keyof typeof TONES
  delay_seconds: number | null
  retained_bytes: number | null
  changes: number
  error: string | null
}

export function Sources(): JSX.Element | null {
  const { client } = useSession()
  const load = useLoad(
    signal => client.json<{ sources: Source[] }>('/health/sources', { signal }),
    [client],
    { everyMs: 5000 },
  )
  if (!load.value?.sources.length && !load.error) return null
  return (
    <Card title="Sources">
      <Loaded load={load}>
        {({ sources }) => (
          <>
            {sources.map(
              ({ name, state, error }) =>
                error && (
                  <Notice key={name} tone={state === 'stopped' ? 'bad' : 'warn'}>
                    <Text text={`${name}: ${error}`} lengthMax={2000} />
                  </Notice>
                ),
            )}
            <Table label="Table of sources">
              <thead>
                <tr>
                  <th>Source</th>
                  <th>State</th>
                  <th>Tables</th>
                  <th class="number">Changes</th>
                  <th class="number">Delay</th>
                  <th class="number">WAL kept for it</th>
                </tr>
              </thead>
              <tbody class="operate-lines">
                {sources.map(source => (
                  <SourceRow key={source.name} source={source} />
                ))}
              </tbody>
            </Table>
          </>
        )}
      </Loaded>
    </Card>
  )
}

function SourceRow({ source }: { source: Source }): JSX.Element {
  const { delay_seconds: delay, retained_bytes: retained } = source
  return (
    <tr>
      <th scope="row">
        <Text text={source.name} />
        <p class="muted mono">
          <Text text={source.address} lengthMax={200} />
        </p>
      </th>
      <td>
        <Badge tone={TONES[source.state]}>{source.state}</Badge>
      </td>
      <td class="operate-prose">
        <Text text={source.tables.join(', ')} lengthMax={300} />
      </td>
      <td class="number">{formatCount(source.changes)}</td>
      <td class="number">{delay === null ? '–' : formatDuration(delay)}</td>
      <td class="number">{retained === null ? '–' : formatBytes(retained)}</td>
    </tr>
  )
}
