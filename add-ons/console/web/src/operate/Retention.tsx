// The collections that have legal holds or times of retention.

import type { JSX } from 'preact'
import { collectionPath } from '../api/client'
import { may, useSession } from '../api/session'
import type { Collection } from '../api/types'
import { counted } from '../ui/format'
import { Age, Card, Loaded, Table } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'

interface Hold {
  name: string
  set_at: string
  records: number | null
}

export function Retention(): JSX.Element {
  const { client } = useSession()
  const read = async (signal: AbortSignal) =>
    (await client.collections(signal)).filter(
      ({ holds, settings }) => holds + settings.retain_min_days + settings.retain_max_days > 0,
    )
  const load = useLoad(read, [client], { everyMs: 30_000 })
  return (
    <Card title="Holds and retention">
      <Loaded load={load}>
        {collections =>
          collections.length === 0 ? (
            <p class="card-body muted">
              No collection that you may see has a legal hold or a retention period.
            </p>
          ) : (
            <Table label="Table of holds and retention">
              <thead>
                <tr>
                  <th>Collection</th>
                  <th>Kept at least</th>
                  <th>Erased after</th>
                  <th>Legal holds</th>
                </tr>
              </thead>
              <tbody class="operate-lines">
                {collections.map(collection => (
                  <tr key={collection.name}>
                    <th scope="row">
                      <Text text={collection.name} />
                    </th>
                    <td>{days(collection.settings.retain_min_days)}</td>
                    <td>{days(collection.settings.retain_max_days)}</td>
                    <td>
                      <Holds collection={collection} />
                    </td>
                  </tr>
                ))}
              </tbody>
            </Table>
          )
        }
      </Loaded>
    </Card>
  )
}

function days(count: number): string {
  return count > 0 ? counted(count, 'day') : '–'
}

/** The names of the holds if the token may list them, and otherwise their number. */
function Holds({ collection: { name, holds } }: { collection: Collection }): JSX.Element {
  const { client, access } = useSession()
  const isListed =
    holds > 0 && (access.read_only || may(access, 'configure', name) || may(access, 'audit', name))
  const read = (signal: AbortSignal) =>
    client.json<{ holds: Hold[] }>(collectionPath(name, 'holds'), { signal })
  const load = useLoad(isListed ? read : undefined, [client, name, holds])
  if (!isListed) return <>{holds > 0 ? counted(holds, 'hold') : '–'}</>
  return (
    <Loaded load={load}>
      {({ holds }) => (
        <ul>
          {holds.map(({ name, set_at, records }) => (
            <li key={name}>
              <Text text={name} />{' '}
              <span class="muted">
                {records !== null && `· ${counted(records, 'record')} `}· set <Age time={set_at} />
              </span>
            </li>
          ))}
        </ul>
      )}
    </Loaded>
  )
}
