// The nodes and groups of a cluster. A single server has neither, and shows nothing here.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { useSession } from '../api/session'
import { formatBytes, formatCount, formatDuration } from '../ui/format'
import { Badge, Card, Loaded, Notice, Table } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'

interface Member {
  node: number
  role: string
  address: string
  /** Only the leader knows these two. */
  behind: number | null
  silent_ms: number | null
}

interface Cluster {
  node: number
  leader: number | null
  nodes: Member[]
  problems: string[]
}

interface Group {
  group: number
  leader: number | null
  voters: number[]
  joining: number[]
  leaving: number[]
  is_complete: boolean
  collections: number
  bytes: number
}

const POLL = { everyMs: 5000 }

export function Nodes(): JSX.Element | null {
  const { client } = useSession()
  const [isAlone, setAlone] = useState(false)
  const read = async (signal: AbortSignal) => {
    const response = await client.send('/health/cluster', { signal, allow: [404] })
    setAlone(response.status === 404)
    return response.ok ? ((await response.json()) as Cluster) : undefined
  }
  const load = useLoad(isAlone ? undefined : read, [client], POLL)
  if (!load.value && !load.error) return null
  const hasNoLeader = load.value?.leader === null
  return (
    <>
      <Card title="Nodes" aside={hasNoLeader && <Badge tone="bad">No leader</Badge>}>
        <Loaded load={load}>{cluster => cluster && <Members cluster={cluster} />}</Loaded>
      </Card>
      {load.value && <Groups known={load.value.problems} />}
    </>
  )
}

function Members({ cluster }: { cluster: Cluster }): JSX.Element {
  const hasLags = cluster.nodes.some(it => it.behind !== null || it.silent_ms !== null)
  return (
    <>
      <Problems problems={cluster.problems} />
      <Table label="Table of nodes">
        <thead>
          <tr>
            <th>Node</th>
            <th>Role</th>
            <th>Address</th>
            {hasLags && <th class="number">Entries behind</th>}
            {hasLags && <th class="number">Last response</th>}
          </tr>
        </thead>
        <tbody class="operate-lines">
          {cluster.nodes.map(({ node, role, address, behind, silent_ms }) => (
            <tr key={node}>
              <th scope="row">
                {node} {node === cluster.node && <span class="muted">(this one)</span>}
              </th>
              <td>
                <Badge tone={node === cluster.leader ? 'good' : 'neutral'}>{role}</Badge>
              </td>
              <td class="mono">
                <Text text={address} />
              </td>
              {hasLags && <td class="number">{behind === null ? '–' : formatCount(behind)}</td>}
              {hasLags && <td class="number">{silence(silent_ms)}</td>}
            </tr>
          ))}
        </tbody>
      </Table>
    </>
  )
}

function silence(ms: number | null): string {
  if (ms === null) return '–'
  return ms < 2000 ? 'just now' : `${formatDuration(ms / 1000)} ago`
}

/** `known` are the problems that the list of nodes shows. */
function Groups({ known }: { known: string[] }): JSX.Element {
  const { client } = useSession()
  const load = useLoad(
    signal => client.json<{ groups: Group[]; problems: string[] }>('/health/groups', { signal }),
    [client],
    POLL,
  )
  return (
    <Card title="Groups">
      <Loaded load={load}>
        {({ groups, problems }) => (
          <>
            <Problems problems={problems.filter(problem => !known.includes(problem))} />
            <Table label="Table of groups">
              <thead>
                <tr>
                  <th>Group</th>
                  <th>State</th>
                  <th>Leader</th>
                  <th>Replicas on nodes</th>
                  <th class="number">Collections</th>
                  <th class="number">Size</th>
                </tr>
              </thead>
              <tbody class="operate-lines">
                {groups.map(group => (
                  <GroupRow key={group.group} group={group} />
                ))}
              </tbody>
            </Table>
          </>
        )}
      </Loaded>
    </Card>
  )
}

function GroupRow({ group }: { group: Group }): JSX.Element {
  const isLed = group.leader !== null
  const replicas = [
    ...group.voters,
    ...group.joining.map(node => `${node} (no vote)`),
    ...group.leaving.map(node => `${node} (leaving)`),
  ]
  return (
    <tr>
      <th scope="row">{group.group}</th>
      <td>
        {!isLed && <Badge tone="bad">no leader</Badge>}
        {isLed && group.is_complete && <Badge tone="good">complete</Badge>}
        {isLed && !group.is_complete && <Badge tone="warn">changing</Badge>}
      </td>
      <td>{isLed ? `Node ${group.leader}` : '–'}</td>
      <td>{replicas.join(', ') || '–'}</td>
      <td class="number">{isLed ? formatCount(group.collections) : '–'}</td>
      <td class="number">{isLed ? formatBytes(group.bytes) : '–'}</td>
    </tr>
  )
}

function Problems({ problems }: { problems: string[] }): JSX.Element {
  return (
    <>
      {problems.map(problem => (
        <Notice key={problem} tone="warn">
          <p class="sentence">
            <Text text={problem} lengthMax={2000} />
          </p>
        </Notice>
      ))}
    </>
  )
}
