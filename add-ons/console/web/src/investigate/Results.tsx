// The card with the records of the question, their number, and the buttons that save them.

import type { JSX } from 'preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import type { KnownFields, LeftOut, Page } from '../api/types'
import { counted, formatCount } from '../ui/format'
import { Empty, Failure, Notice, Segments, Spinner } from '../ui/parts'
import { Text } from '../ui/Text'
import { type Load, useLoad } from '../ui/useLoad'
import { NoMatch } from './NoMatch'
import { type Ask, timeField } from './question/question'
import { RecordList, RecordTable } from './Records'
import { useSaving } from './Saving'
import type { Answer, Inquiry } from './useAnswer'
import type { Narrow } from './Value'

/** The button Cancel appears only for requests that take longer, so that it does not flicker. */
const SLOW_MS = 400

interface Props {
  inquiry: Inquiry
  load: Load<Answer>
  count: Load<number>
  isBusy: boolean
  columns: string[]
  known: KnownFields | undefined
  decimals: Map<string, number>
  leftOut: LeftOut[]
  ask: Ask
  narrow: Narrow
}

export function Results(props: Props): JSX.Element {
  const { inquiry, load, count, isBusy, ask } = props
  const { answer, question, work } = inquiry
  const [isSlow, setSlow] = useState(false)
  useEffect(() => {
    const timer = setTimeout(() => setSlow(isBusy), isBusy ? SLOW_MS : 0)
    return () => clearTimeout(timer)
  }, [isBusy])
  const saving = useSaving(inquiry, count.value)
  const hasRecords = Boolean(answer?.page.records.length)
  const warnings = new Set([
    ...(answer?.query?.warnings ?? []),
    ...props.leftOut.map(({ message }) => message),
  ])

  function cancel(): void {
    work.cancel()
    if (question.live) ask({ live: '' })
  }

  return (
    <section class="card results" aria-label="Records" aria-busy={isBusy}>
      <div class="card-head">
        <div class="row">
          <h2 aria-live={question.live ? 'off' : 'polite'}>
            {count.value === undefined ? 'Records' : counted(count.value, 'record')}
          </h2>
          {isBusy && isSlow && (
            <button type="button" class="button small" onClick={cancel}>
              <span class="spinner" />
              Cancel
            </button>
          )}
        </div>
        {hasRecords && (
          <div class="row">
            <Segments
              label="Layout"
              options={[
                ['', 'Table'],
                ['tree', 'Tree'],
              ]}
              value={question.layout}
              onChange={layout => ask({ layout })}
            />
            {saving.buttons}
          </div>
        )}
        {answer && !hasRecords && saving.absence}
      </div>
      {saving.outcome}
      {load.error && <Failure error={load.error} retry={load.reload} />}
      {count.error && <Failure error={count.error} retry={count.reload} />}
      {[...warnings].map(message => (
        <Notice key={message} tone="warn">
          <p class="sentence">
            <Text text={message} lengthMax={600} />
          </p>
        </Notice>
      ))}
      {!answer && load.isLoading && <Spinner label="Searching" />}
      {!answer && load.isCancelled && (
        <Empty title="The search was cancelled" icon="info">
          <p>A shorter time range or an index makes it faster.</p>
          <button type="button" class="button" onClick={load.reload}>
            Search again
          </button>
        </Empty>
      )}
      {answer &&
        (hasRecords ? (
          <Pages {...props} answer={answer} />
        ) : (
          <NoMatch inquiry={inquiry} answer={answer} />
        ))}
    </section>
  )
}

/** The first page of the answer, and those that the user has added. */
function Pages(props: Props & { answer: Answer }): JSX.Element {
  const { answer, inquiry, count } = props
  const [wanted, setWanted] = useState<{ answer: Answer; before: Page }>()
  const before = wanted?.answer === answer ? wanted.before : undefined
  const more = useLoad(
    before &&
      (async signal => {
        const next = await inquiry.source.page(
          answer.selection,
          answer.sort,
          before.next_cursor ?? undefined,
          signal,
        )
        const { records } = await inquiry.source.withTimes(
          next,
          timeField(inquiry.question),
          signal,
        )
        return { ...next, records: [...before.records, ...records] }
      }),
    [before],
    { work: inquiry.work },
  )
  const page = more.value ?? before ?? answer.page
  const { question } = inquiry
  const Rows = question.layout === 'tree' ? RecordList : RecordTable
  // The rows do not change when a count or the histogram arrives.
  const rows = useMemo(
    () => (
      <Rows {...props} question={question} records={page.records} sort={answer.sort[0] ?? ''} />
    ),
    [page, props.known, JSON.stringify([question, props.columns])],
  )
  return (
    <>
      {rows}
      {more.error && <Failure error={more.error} />}
      {page.next_cursor && (
        <div class="row more">
          <span class="muted small">
            {formatCount(page.records.length)}{' '}
            {count.value ? `of ${formatCount(count.value)}` : 'shown'}
          </span>
          <button
            type="button"
            class="button small"
            onClick={() => (page === before ? more.reload() : setWanted({ answer, before: page }))}
          >
            Show more
          </button>
        </div>
      )}
    </>
  )
}
