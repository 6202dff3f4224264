// A record's proof, drawn as its path from the root of the Merkle tree. This is the server's
// statement. Only a check with the reader's own key proves it, so nothing here is called proven.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { Problem } from '../../api/client'
import type { StoredRecord } from '../../api/types'
import { Checker } from '../../ui/Checker'
import { counted, formatCount } from '../../ui/format'
import { Icon } from '../../ui/Icon'
import { Failure, Loaded, Notice } from '../../ui/parts'
import { save } from '../../ui/save'
import { useLoad } from '../../ui/useLoad'
import { ReadersFile, saveRecordEvidence } from '../Evidence'
import type { Source } from '../Source'

/** The answer of `GET …/inclusion`. */
interface Inclusion {
  size: number
  signed: boolean
  leaf_hash: string
  root: string
  /** From the leaf up. Each sibling covers the leaves from `first` to before `end`. */
  path: { side: 'left' | 'right'; hash: string; first: number; end: number; parent: string }[]
}

const WIDTH = 420
const LEVEL = 34
const TOP = 34
/** How far a sibling is from its parent. */
const REACH = 34

export function Proof({ source, record }: { source: Source; record: StoredRecord }): JSX.Element {
  const load = useLoad(
    signal =>
      source.client.json<Inclusion>(source.path('inclusion'), {
        query: { seq: record.seq },
        signal,
      }),
    [source, record],
  )
  const [saves, setSaves] = useState(0)
  const receipt = useLoad(
    saves === 0
      ? undefined
      : async signal => {
          const path = source.path(`records/${encodeURIComponent(record.key)}/receipt`)
          const call = { query: { revision: record.revision }, accept: 'application/cbor', signal }
          save(`${source.name}-${record.seq}.receipt`, await source.client.blob(path, call))
          // The server signs the log for a receipt.
          load.reload()
        },
    [saves],
  )
  const [readersFile, setReadersFile] = useState<File>()
  const evidence = useLoad(
    readersFile && (signal => saveRecordEvidence(source, record, readersFile, signal)),
    [readersFile],
  )
  // A browser removes these keys from a path, so only an evidence file can have their receipts.
  const hasRoute = record.key !== '.' && record.key !== '..'
  const isPending = load.error instanceof Problem && load.error.code === 'not_found'
  return (
    <>
      {isPending ? (
        <Notice>
          <p>This record is not in a closed block yet, so it has no path in the tree.</p>
          <button type="button" class="button small" onClick={load.reload}>
            Look again
          </button>
        </Notice>
      ) : (
        <Loaded load={load}>
          {inclusion => (
            <>
              <p>
                With {counted(inclusion.path.length, 'other hash', 'other hashes')}, the hash of
                this record leads to the root of a log of{' '}
                {counted(inclusion.size, 'entry', 'entries')}.{' '}
                {inclusion.signed
                  ? 'The server has signed this root.'
                  : 'No signature covers this record yet.'}
              </p>
              <Path inclusion={inclusion} seq={record.seq} />
            </>
          )}
        </Loaded>
      )}
      <Notice>
        This is the server’s own account. To check it, save{' '}
        {hasRoute ? 'the receipt' : 'evidence of this record'} and check it with your copy of the
        verifier key. <Checker />
      </Notice>
      {receipt.error && <Failure error={receipt.error} />}
      {hasRoute && (
        <p>
          <button type="button" class="button" onClick={() => setSaves(saves + 1)}>
            <Icon name="download" />
            Save receipt
          </button>
        </p>
      )}
      {saves > 0 && <ReadersFile file={readersFile} choose={setReadersFile} />}
      {evidence.error && <Failure error={evidence.error} />}
    </>
  )
}

function Path({ inclusion, seq }: { inclusion: Inclusion; seq: number }): JSX.Element {
  // Each step goes away from the sibling. A long run to one side is scaled to fit.
  const steps = inclusion.path.toReversed()
  const offsets = [0]
  for (const { side } of steps) offsets.push((offsets.at(-1) ?? 0) + (side === 'left' ? 1 : -1))
  const [low, high] = [Math.min(...offsets), Math.max(...offsets)]
  const stride = Math.min(16, 70 / Math.max(high - low, 1))
  const x = (level: number) => WIDTH / 2 + ((offsets[level] ?? 0) - (low + high) / 2) * stride
  const y = (level: number) => TOP + level * LEVEL
  const leaf = steps.length
  const short = (hash: string) => hash.slice(0, 8)
  return (
    <svg
      class="proof"
      viewBox={`0 0 ${WIDTH} ${y(leaf) + 46}`}
      role="img"
      aria-label={`The path from the root to entry ${seq}, with ${counted(leaf, 'step')}`}
    >
      {steps.map(({ side, hash, first, end }, level) => {
        const sign = side === 'left' ? -1 : 1
        const [left, top] = [x(level) + sign * REACH, y(level + 1) - 8]
        return (
          <g key={level} class="sibling">
            <title>{`Entries ${first} to ${end - 1}: ${hash}`}</title>
            <path d={`M${x(level)} ${y(level)}L${left} ${top}`} />
            {end - first > 1 ? (
              <path class="subtree" d={`M${left} ${top}l8 13h-16Z`} />
            ) : (
              <rect class="subtree" x={left - 5} y={top} width="10" height="10" rx="2" />
            )}
            <text x={left + sign * 14} y={top + 4} text-anchor={sign < 0 ? 'end' : 'start'}>
              {counted(end - first, 'entry', 'entries')}
            </text>
            <text
              class="hash"
              x={left + sign * 14}
              y={top + 17}
              text-anchor={sign < 0 ? 'end' : 'start'}
            >
              {short(hash)}
            </text>
          </g>
        )
      })}
      <polyline
        class="route"
        points={offsets.map((_, level) => `${x(level)},${y(level)}`).join(' ')}
      />
      {steps.map(({ parent }, level) => (
        <circle
          key={level}
          class={level === 0 ? 'end' : 'node'}
          cx={x(level)}
          cy={y(level)}
          r={level === 0 ? 6 : 3.5}
        >
          <title>{parent}</title>
        </circle>
      ))}
      <rect class="end" x={x(leaf) - 6} y={y(leaf) - 6} width="12" height="12" rx="3" />
      <text class="name" x={x(0)} y={y(0) - 16} text-anchor="middle">
        {inclusion.signed ? 'Signed root' : 'Root'}{' '}
        <tspan class="hash">{short(inclusion.root)}</tspan>
      </text>
      <text class="name" x={x(leaf)} y={y(leaf) + 32} text-anchor="middle">
        This record, entry {formatCount(seq)}{' '}
        <tspan class="hash">{short(inclusion.leaf_hash)}</tspan>
      </text>
    </svg>
  )
}
