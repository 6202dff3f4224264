// Saves an evidence file, and says what it proves.

import type { JSX } from 'preact'
import { Problem } from '../api/client'
import { useSession } from '../api/session'
import type { StoredRecord } from '../api/types'
import { Checker } from '../ui/Checker'
import { counted, formatCount } from '../ui/format'
import { save } from '../ui/save'
import { Text } from '../ui/Text'
import type { Source } from './Source'
import type { Answer } from './useAnswer'

/** The server refuses a file with more records. */
const RECORDS_MAX = 5000

interface Proof {
  records: number
  /** Why the file does not prove that no other record matches. Empty if it does. */
  lack: string
  /** Whether this proof ends at the last write instead of the present. */
  isStale: boolean
}

export interface Saved {
  name: string
  /** What a page proves. */
  proof?: Proof
  /** The command that checks a period file. */
  command?: string
}

/** Whether a search asks for all that was stored in a period, and for nothing else. */
export function isPeriod({ filter, as_of }: Answer['selection']): boolean {
  const range = filter.$time ?? filter['$time(_change.time)']
  if (as_of || Object.keys(filter).length !== 1 || typeof range !== 'object' || !range) return false
  const isLimit = ([operator, time]: [string, unknown]) =>
    /^\$[gl]te?$/.test(operator) &&
    typeof time === 'object' &&
    time !== null &&
    '$timestamp' in time
  return Object.entries(range).every(isLimit)
}

/** Saves a page, or a period file for a period that does not fit into a page. */
export async function saveEvidence(
  source: Source,
  answer: Answer,
  readersFile: File | undefined,
  signal: AbortSignal,
): Promise<Saved> {
  try {
    return await savePage(source, answer, readersFile, signal)
  } catch (error) {
    const isTooLarge = error instanceof Problem && error.code === 'too_large'
    if (!isTooLarge || !isPeriod(answer.selection)) throw error
  }
  const body = { filter: answer.selection.filter, verifier_key: await readersFile?.text() }
  const name = `${source.name}.period`
  save(name, (await source.client.file(source.path('period'), { body, signal })).data)
  return { name, command: `blockdb check ${name} --since FIRST_DAY --until LAST_DAY` }
}

async function savePage(
  source: Source,
  answer: Answer,
  readersFile: File | undefined,
  signal: AbortSignal,
) {
  const { count: matches } = await source.count(answer.selection, signal)
  const isWhole = isPeriod(answer.selection)
  const isCut = matches > RECORDS_MAX && !isWhole
  // A position would limit the proof to an earlier state. It is only needed if the screen shows one.
  const { as_of_seq, ...present } = answer.selection
  const [now, shown] = [await source.describe(signal), answer.collection]
  const isCurrent = now.records === shown.records && now.last_changed_at === shown.last_changed_at
  const selection = isCurrent || isWhole ? present : answer.selection
  const body = {
    ...selection,
    sort: answer.sort,
    limit: isCut ? RECORDS_MAX : undefined,
    verifier_key: await readersFile?.text(),
  }
  const { data, headers } = await source.client.file(source.path('evidence'), { body, signal })
  const name = `${source.name}-evidence.html`
  save(name, data)
  const lack = isCut
    ? `It has only the first ${formatCount(RECORDS_MAX)} of ${formatCount(matches)}. Narrow the search to get all matches. A range of the time of storing, without other conditions, is proven at any size. For another time, the command “blockdb evidence --time FIELD” does this.`
    : decodeURIComponent(headers.get('blockdb-incomplete') ?? '')
  const records = headers.get('blockdb-records')
  if (records === null)
    throw new Error(
      `${name} was saved, but a proxy has removed its description. Open it to see what it proves.`,
    )
  const isStale = headers.has('blockdb-stale')
  return { name, proof: { records: Number(records), lack, isStale } satisfies Proof }
}

/** Saves a page with one revision of a record, which the owner of `readersFile` accepts. */
export async function saveRecordEvidence(
  source: Source,
  record: StoredRecord,
  readersFile: File,
  signal: AbortSignal,
): Promise<void> {
  const body = {
    filter: { $seq: record.seq },
    all_revisions: true,
    verifier_key: await readersFile.text(),
  }
  const { data } = await source.client.file(source.path('evidence'), { body, signal })
  save(`${source.name}-${record.seq}.html`, data)
}

/** Asks for the file of the reader, whose checkpoints and witnesses the evidence must satisfy. */
export function ReadersFile({
  file,
  choose,
}: {
  file: File | undefined
  choose: (file: File | undefined) => void
}): JSX.Element {
  return (
    <p>
      <label>
        {file ? (
          <>
            It is made for the auditor’s file <Text text={file.name} />. For another reader, choose
            theirs:
          </>
        ) : (
          'A reader with an auditor’s file needs evidence that is made for it. Choose that file to save again:'
        )}{' '}
        <input type="file" onChange={event => choose(event.currentTarget.files?.[0])} />
      </label>
    </p>
  )
}

export function PeriodMeaning({ command }: { command: string }): JSX.Element {
  return (
    <p>
      It has every revision and erasure of the period up to now, and the proof that none is missing.
      It is too large for a browser, so its reader runs{' '}
      <code>
        <Text text={command} />
      </code>
      .
    </p>
  )
}

export function Meaning({ proof }: { proof: Proof }): JSX.Element {
  const { access } = useSession()
  const records = counted(proof.records, 'record')
  return (
    <>
      {proof.lack ? (
        <>
          <p>
            It has the proofs of {records}, but <b>does not prove that no other record matches</b>.
          </p>
          <p class="sentence">
            <Text text={proof.lack} lengthMax={600} />
          </p>
          {access.read_only && proof.records < RECORDS_MAX && (
            <p>
              This console cannot sign. <code>blockdb evidence</code> can, so its file may prove
              more.
            </p>
          )}
        </>
      ) : (
        <p>
          {proof.records > 0
            ? `It has the proofs of ${records}, and the proof that no other record matches.`
            : 'It has the proof that no record matches.'}{' '}
          The file counts erased records, and says whether this proof needs an audit.
          {proof.isStale && (
            <>
              {' '}
              <b>It is complete only up to the last write.</b> <code>blockdb evidence</code> can
              prove the time since then too.
            </>
          )}
        </p>
      )}
      <p>
        It opens offline, and asks for the verifier key. Its reader must get this key from a source
        that they trust. <Checker />
      </p>
    </>
  )
}
