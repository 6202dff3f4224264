// Lets the user hash the data again, and shows the progress and the faults.

import type { JSX } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { may, useSession } from '../api/session'
import { link, navigate, useAddress } from '../ui/address'
import { counted, formatDuration, formatTime } from '../ui/format'
import { Card, Failure, Notice } from '../ui/parts'
import { Repair } from '../ui/Repair'
import { Text, visible } from '../ui/Text'
import { type Progress, type Result, verify } from './verify'

const FAULTS_SHOWN = 20

type Run =
  | { step: 'idle' | 'cancelled' }
  | { step: 'running'; progress?: Progress }
  | { step: 'ended'; result: Result }
  | { step: 'failed'; error: Error }

export function Verification(): JSX.Element | null {
  const { client, access } = useSession()
  const names = access.collections.filter(it => it.may.includes('verify')).map(it => it.name)
  const choices = may(access, 'verify') ? ['', ...names] : names
  const wanted = useAddress().parameters.get('collection')
  const chosen = choices.find(name => name === wanted) ?? choices[0] ?? ''
  const [run, setRun] = useState<Run>({ step: 'idle' })
  const request = useRef<AbortController | undefined>(undefined)
  // A run and its result belong to one choice.
  useLayoutEffect(() => {
    setRun({ step: 'idle' })
    return () => request.current?.abort()
  }, [chosen])
  if (choices.length === 0) return null

  const start = () => {
    request.current = new AbortController()
    const { signal } = request.current
    setRun({ step: 'running' })
    verify(client, chosen, signal, progress => setRun({ step: 'running', progress })).then(
      result => setRun({ step: 'ended', result }),
      (error: Error) => setRun(signal.aborted ? { step: 'cancelled' } : { step: 'failed', error }),
    )
  }
  const isRunning = run.step === 'running'
  const controls = (
    <div class="row operate-controls">
      <select
        class="input"
        aria-label="What to verify"
        value={chosen}
        disabled={isRunning}
        onChange={event =>
          navigate(link('operate', { collection: event.currentTarget.value }), { replace: true })
        }
      >
        {choices.map(name => (
          <option key={name} value={name}>
            {name ? visible(name) : 'The whole database'}
          </option>
        ))}
      </select>
      <button
        type="button"
        class={isRunning ? 'button' : 'button primary'}
        onClick={isRunning ? () => request.current?.abort() : start}
      >
        {isRunning ? 'Cancel' : 'Verify'}
      </button>
    </div>
  )
  return (
    <Card title="Verification" aside={controls}>
      <div class="card-body stack" aria-live="polite">
        {run.step === 'idle' && (
          <p class="muted">
            Hashes the records again, and compares them with the stored hashes and signatures.
          </p>
        )}
        {run.step === 'cancelled' && <Notice>The verification was cancelled.</Notice>}
        {run.step === 'running' && <Bar progress={run.progress} />}
        {run.step === 'failed' && <Failure error={run.error} />}
        {run.step === 'ended' && <Findings {...run.result} />}
      </div>
    </Card>
  )
}

function Bar({ progress }: { progress: Progress | undefined }): JSX.Element {
  const percent = progress?.total ? Math.floor((progress.done / progress.total) * 100) : 0
  return (
    <div class="operate-progress" aria-live="off">
      <progress aria-label="Verified" max={100} value={percent} />
      <span class="number">{percent} %</span>
    </div>
  )
}

function Findings({ report, collection, node, endedAtMs }: Result): JSX.Element {
  const { collections, faults, not_checked, interrupted, seconds } = report
  const records = counted(
    collections.reduce((sum, it) => sum + it.records, 0),
    'record',
  )
  const time = seconds < 1 ? 'less than a second' : formatDuration(seconds)
  const verdict = interrupted ? 'Stopped before the end' : 'No faults'
  return (
    <>
      <Notice tone={faults.length > 0 ? 'bad' : interrupted ? 'warn' : 'neutral'}>
        <strong>{faults.length > 0 ? counted(faults.length, 'fault') : verdict}.</strong> Read{' '}
        {records} of {collection ? <Text text={`“${collection}”`} /> : 'the whole database'}
        {node && ` on node ${node}`} in {time}, at {formatTime(endedAtMs)} UTC.
        {faults.length > 0 && (
          <ul class="stack">
            {faults.slice(0, FAULTS_SHOWN).map(({ file, collection, what }, index) => (
              <li key={index}>
                <Text text={collection ? `${collection}: ${what}` : what} lengthMax={1000} />
                <p class="mono">
                  <Text text={file} />
                </p>
              </li>
            ))}
          </ul>
        )}
        {faults.length > FAULTS_SHOWN && <p>These are the first {FAULTS_SHOWN} faults.</p>}
      </Notice>
      {faults.length > 0 && <Repair node={node} />}
      {node && (
        <p class="muted small">
          Not checked: the files of all nodes except node {node}. Verify each node in its own
          console.
        </p>
      )}
      {not_checked.map(what => (
        <p key={what} class="muted small">
          Not checked: <Text text={what} lengthMax={1000} />
        </p>
      ))}
      <p class="muted small">
        This result is claimed by the server. An auditor checks on their own machine:{' '}
        <code>blockdb verify --verifier-key FILE</code>
      </p>
    </>
  )
}
