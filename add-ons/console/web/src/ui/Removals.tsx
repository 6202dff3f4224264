// Who has erased how many records, and when. Erased records are missing in every result.

import type { JSX } from 'preact'
import { collectionPath } from '../api/client'
import { useSession } from '../api/session'
import { counted, formatTime } from './format'
import { Failure, Notice } from './parts'
import { Text } from './Text'
import { useLoad } from './useLoad'

/** An entry of `GET …/removals`. */
interface Removal {
  kind: 'erased' | 'expired' | 'purged'
  records: number
  first_time: string
  last_time: string
  actor: string | null
  is_remainder: boolean
}

function phrase(removal: Removal): string {
  const [first, last] = [formatTime(removal.first_time), formatTime(removal.last_time)]
  const when = first === last ? `at ${first}` : `from ${first} to ${last}`
  const text = `${counted(removal.records, 'record')} ${removal.kind} ${when} UTC`
  if (removal.actor !== null) return `${text} by “${removal.actor}”`
  if (removal.is_remainder) return `${text} by other users`
  return removal.kind === 'expired' ? text : `${text} without a signed-in user`
}

/** Shows nothing if no record was removed. A new `version` loads the list again. */
export function Removals(props: {
  collection: string
  recordKey?: string
  version: unknown
}): JSX.Element | null {
  const { client } = useSession()
  const path = collectionPath(props.collection, 'removals')
  const load = useLoad(
    async signal => {
      const ask = async (key?: string) =>
        (await client.json<{ removals: Removal[] }>(path, { query: { key }, signal })).removals
      // A personal key is erased with its records, so only the collection's list can have it.
      const ofKey = props.recordKey ? await ask(props.recordKey) : []
      return { isOfKey: ofKey.length > 0, removals: ofKey.length > 0 ? ofKey : await ask() }
    },
    [client, path, props.recordKey],
    { version: props.version },
  )
  if (load.error) return <Failure error={load.error} retry={load.reload} />
  if (!load.value?.removals.length) return null
  return (
    <Notice tone="warn">
      <p>
        <b>
          {load.value.isOfKey
            ? 'Records with this key were removed'
            : 'Records of this collection were removed'}
        </b>
        , and no search finds them. The server reports:
      </p>
      {load.value.removals.map(phrase).map(text => (
        <p key={text}>
          <Text text={text} lengthMax={400} />
        </p>
      ))}
    </Notice>
  )
}
