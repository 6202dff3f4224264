// The view Investigate: ask a question about a collection, and narrow it by clicking.

import './investigate.css'
import './record/record.css'
import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks'
import { may, useSession } from '../api/session'
import { navigate, useAddress } from '../ui/address'
import { Command, Empty, Failure } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'
import { FieldList } from './FieldList'
import { Histogram } from './histogram/Histogram'
import { filterText, readConditions, withCondition } from './question/conditions'
import { fieldsOf } from './question/fields'
import { Hits, hitsOf } from './question/hits'
import { defaultColumns, loadLayout } from './question/layout'
import { CollectionChoice, QuestionBar } from './question/QuestionBar'
import { type Ask, linkTo, type Question, readQuestion, timeField } from './question/question'
import { isZone } from './question/zone'
import { Results } from './Results'
import { RecordPanel } from './record/RecordPanel'
import { Source } from './Source'
import { useAnswer, useDetail } from './useAnswer'
import type { Narrow } from './Value'

export function Investigate(): JSX.Element {
  const { access } = useSession()
  const { view, parameters } = useAddress()
  const names = access.collections.map(it => it.name).filter(name => may(access, 'read', name))
  const question = readQuestion(parameters)
  const first = names.find(name => !name.startsWith('_')) ?? names[0]
  const collection = question.collection || first
  useLayoutEffect(() => {
    // This view sees the address of the next one before it is removed.
    const isLeaving = view === 'trust' || view === 'operate'
    if (!question.collection && first && !isLeaving)
      navigate(linkTo({ ...question, collection }), { replace: true })
  }, [parameters, first])

  if (collection && names.includes(collection)) {
    return <Investigation key={collection} names={names} asked={{ ...question, collection }} />
  }
  return (
    <div class="page">
      <h1 class="unseen">Investigate</h1>
      <div class="card">
        {collection ? (
          <Empty title="This collection is not available">
            <p>
              “<Text text={collection} lengthMax={200} />” does not exist, or your token may not
              read it.
            </p>
            {first && <CollectionChoice names={names} current="" />}
          </Empty>
        ) : (
          <Empty title="There are no collections yet">
            <p>Import a file, and its records appear here.</p>
            <Command text="blockdb import events events.jsonl" />
          </Empty>
        )}
      </div>
    </div>
  )
}

function Investigation({ names, asked }: { names: string[]; asked: Question }): JSX.Element {
  const session = useSession()
  // A change in another collection must not repeat the question.
  const rights = session.access.collections.find(it => it.name === asked.collection)?.may.join()
  const source = useMemo(() => new Source(session, asked.collection), [session.client, rights])
  const described = useLoad(signal => loadLayout(source, signal), [source])
  const layout = described.value
  const question = {
    ...asked,
    time: asked.time || (layout?.time_field ?? ''),
    zone: isZone(asked.time_zone) ? asked.time_zone : (layout?.time_zone ?? asked.zone),
  }
  const decimals = new Map(Object.entries(layout?.decimals ?? {}))
  const { load, inquiry, isBusy, liveError } = useAnswer(source, question, !described.isLoading)
  // The types and the other fields follow the first records.
  const hasAnswered = useRef(false)
  hasAnswered.current ||= load.value !== undefined
  const examined = useLoad(
    hasAnswered.current ? signal => source.fields(signal) : undefined,
    [source],
    { work: inquiry.work },
  )
  const known = examined.value
  const counted = useDetail(inquiry, (it, signal) => source.count(it.selection, signal))
  const count = { ...counted, value: counted.value?.count }
  const leftOut = counted.value?.left_out ?? load.value?.page.left_out ?? []
  const filter = load.value?.selection.filter ?? {}
  const hits = useMemo(() => hitsOf(filter), [JSON.stringify(filter)])

  // The last records that were found name the fields, also while a question loads or finds nothing.
  const sample = useRef(load.value?.page.records ?? [])
  if (load.value?.page.records.length) sample.current = load.value.page.records
  const fields = useMemo(() => fieldsOf(sample.current), [sample.current])
  const columns =
    question.columns.length > 0
      ? question.columns
      : defaultColumns(fields, sample.current, layout, timeField(question))

  // Without records, the card remains only to offer another time than the chosen field.
  const hasHistogram = load.value
    ? load.value.page.records.length > 0 || question.time !== ''
    : load.isLoading

  const ask: Ask = changes => navigate(linkTo({ ...asked, ...changes }))
  const narrow: Narrow = condition => {
    const kept = readConditions(question.filter)
    ask({ filter: filterText(withCondition(kept, condition)), record: '', tab: '' })
  }

  return (
    <div class={`investigate ${question.record ? 'with-record' : ''}`}>
      <h1 class="unseen">Investigate</h1>
      <div class="inquiry">
        <QuestionBar inquiry={inquiry} names={names} ask={ask} reload={load.reload} />
        {liveError && <Failure error={liveError} />}
        {described.error && !load.error && (
          <Failure error={described.error} retry={described.reload} />
        )}
        {examined.error && <Failure error={examined.error} retry={examined.reload} />}
        {hasHistogram && <Histogram inquiry={inquiry} timeFields={layout?.times ?? []} ask={ask} />}
        <div class="findings">
          <Hits.Provider value={hits}>
            <Results
              {...{ inquiry, load, count, isBusy, columns, known, decimals, leftOut, ask, narrow }}
            />
          </Hits.Provider>
          {fields.length > 0 && (
            <FieldList {...{ inquiry, count, fields, known, columns, ask, narrow }} />
          )}
        </div>
      </div>
      {question.record && (
        <Hits.Provider value={hits}>
          <RecordPanel source={source} question={question} ask={ask} narrow={narrow} />
        </Hits.Provider>
      )}
    </div>
  )
}
