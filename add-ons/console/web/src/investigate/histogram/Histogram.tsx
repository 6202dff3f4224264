// The card with the number of records over time.

import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { counted } from '../../ui/format'
import { Loaded } from '../../ui/parts'
import { visible } from '../../ui/Text'
import { labelOf } from '../question/fields'
import { type Ask, parseMoment, timeField } from '../question/question'
import { fromClock, momentIn } from '../question/zone'
import { type Inquiry, useDetail } from '../useAnswer'
import { type Bar, loadBars } from './bars'
import { Chart, describe, type Mark, merged } from './Chart'
import { loadEpisodes, withEpisodes } from './unusual'

export function Histogram({
  inquiry,
  timeFields,
  ask,
}: {
  inquiry: Inquiry
  timeFields: string[]
  ask: Ask
}): JSX.Element {
  const { source, question } = inquiry
  const load = useDetail(inquiry, (answer, signal) => loadBars(source, question, answer, signal))
  const drawn = load.value
  const unusual = useDetail(
    inquiry,
    drawn?.bars.length
      ? (answer, signal) => loadEpisodes(source, question, answer, drawn, signal)
      : undefined,
  )
  const bars = useMemo(
    () => withEpisodes(drawn?.bars ?? [], unusual.value ?? [], question.zone),
    [drawn, unusual.value],
  )
  const [mark, setMark] = useState<Mark>()
  const card = useRef<HTMLElement>(null)
  useLayoutEffect(() => setMark(undefined), [inquiry.subject])
  const times = new Set([...timeFields, timeField(question)])
  times.delete('')

  function select(bar: Bar): void {
    const { zone } = question
    const start = fromClock(bar.start, zone)
    const end = fromClock(bar.end, zone)
    // The first and the last bar can reach beyond the range, but count only records within it.
    const [from, to] = [question.from, question.to].map(it =>
      Date.parse(it && parseMoment(it, zone)),
    )
    const moment = (time: number) => momentIn(time, zone)
    // The chart is replaced, so the keyboard continues from its card.
    card.current?.focus({ preventScroll: true })
    ask({
      from: start < Number(from) ? question.from : moment(start),
      to: end > Number(to) ? question.to : moment(end),
      live: '',
    })
  }

  const { period, untimed = 0 } = drawn ?? {}
  const marked = new Set(bars.flatMap(bar => bar.episode ?? [])).size
  return (
    <section ref={card} class="card histogram" aria-label="Histogram" tabIndex={-1}>
      <div class="row histogram-head">
        <h2>{bars.length > 0 ? `Records per ${period}` : 'Records over time'}</h2>
        {times.size > 0 && (
          <select
            class="input"
            aria-label="Time of the histogram"
            value={timeField(question) || '$time'}
            onChange={event => ask({ time: event.currentTarget.value, from: '', to: '' })}
          >
            <option value="$time">by commit time</option>
            {[...times].map(path => (
              <option key={path} value={path}>
                by {visible(labelOf(path))}
              </option>
            ))}
          </select>
        )}
        {untimed > 0 && (
          <span class="muted small">{counted(untimed, 'record')} without this time</span>
        )}
        {marked > 0 && <span class="small unusual">{counted(marked, 'unusual period')}</span>}
        {unusual.error && (
          <span class="muted small" title={unusual.error.message}>
            Unusual periods could not be loaded
          </span>
        )}
        {bars.length > 0 && (
          <p class="muted small push readout">
            {mark
              ? describe(merged(bars, mark))
              : `Drag to narrow the range. Times are in ${question.zone}.`}
          </p>
        )}
      </div>
      <div class="histogram-body">
        <Loaded load={load}>
          {() =>
            bars.length > 0 ? (
              <Chart bars={bars} mark={mark} onMark={setMark} onSelect={select} />
            ) : (
              <p class="loading">Nothing to draw</p>
            )
          }
        </Loaded>
      </div>
    </section>
  )
}
