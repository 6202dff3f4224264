// The open record: its document, the history of its key, and its proof.

import type { JSX } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { Json } from '../../api/json'
import type { StoredRecord } from '../../api/types'
import { Icon } from '../../ui/Icon'
import { Copy, Empty, Loaded, Segments } from '../../ui/parts'
import { Text } from '../../ui/Text'
import { useLoad } from '../../ui/useLoad'
import type { Ask, Question } from '../question/question'
import type { Source } from '../Source'
import { type Narrow, Tree, ValueButton } from '../Value'
import { History } from './History'
import { Proof } from './Proof'

interface Props {
  source: Source
  question: Question
  ask: Ask
  narrow: Narrow
}

export function RecordPanel({ source, question, ask, narrow }: Props): JSX.Element {
  const seq = /^[1-9]\d{0,14}$/.test(question.record) ? Number(question.record) : undefined
  const load = useLoad(
    async signal => (seq && (await source.record(seq, signal))) || null,
    [source, seq],
  )
  const close = () => ask({ record: '', tab: '' })

  // The keyboard moves into the panel, and back to the record's link afterwards.
  const panel = useRef<HTMLElement>(null)
  useLayoutEffect(() => {
    const opener = document.querySelector<HTMLElement>('[aria-current=true] .opener')
    panel.current?.focus({ preventScroll: true })
    return () => queueMicrotask(() => document.activeElement === document.body && opener?.focus())
  }, [seq])

  const tabs: [string, string][] = [
    ['', 'Document'],
    ['history', 'History'],
  ]
  if (source.may('prove')) tabs.push(['proof', 'Proof'])
  const tab = tabs.some(([name]) => name === question.tab) ? question.tab : ''
  return (
    <section
      ref={panel}
      class="record"
      aria-label="Record"
      tabIndex={-1}
      onKeyDown={event => event.key === 'Escape' && close()}
    >
      <div class="record-head">
        <h2>{load.value ? <Text text={load.value.key} lengthMax={200} /> : 'Record'}</h2>
        <button type="button" class="button quiet" aria-label="Close the record" onClick={close}>
          <Icon name="close" />
        </button>
      </div>
      <Loaded load={load}>
        {record =>
          record ? (
            <>
              <Segments
                label="Part of the record"
                options={tabs}
                value={tab}
                onChange={tab => ask({ tab })}
              />
              {tab === '' && <Content record={record} narrow={narrow} />}
              {tab === 'history' && <History source={source} record={record} question={question} />}
              {tab === 'proof' && <Proof source={source} record={record} />}
            </>
          ) : (
            <Empty title="This record is not available" icon="info">
              <p>It was erased, or the collection has no record at this position.</p>
            </Empty>
          )
        }
      </Loaded>
    </section>
  )
}

function Content({ record, narrow }: { record: StoredRecord; narrow: Narrow }): JSX.Element {
  const fact = (name: string, path: string, value: Json | undefined) =>
    value !== undefined && (
      <>
        <dt>{name}</dt>
        <dd>
          <ValueButton {...{ path, value, narrow }} lengthMax={1024} />
        </dd>
      </>
    )
  return (
    <>
      <div class="document">
        <Tree value={record.document} narrow={narrow} />
        <Copy text={JSON.stringify(record.document, null, 2)} label="Copy the document as JSON" />
      </div>
      <dl class="facts">
        {fact('Key', '$key', record.key)}
        {fact('Stored', '$time', { $timestamp: record.timestamp })}
        {fact('Written by', '$actor', record.actor)}
        {fact('Transaction', '$transaction', record.transaction)}
        {fact('Revision', '$revision', record.revision)}
        {fact('Position in the log', '$seq', record.seq)}
      </dl>
    </>
  )
}
