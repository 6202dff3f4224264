// The time range, the earlier moment, and old revisions.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { Icon } from '../../ui/Icon'
import { Menu } from '../../ui/Menu'
import { Failure } from '../../ui/parts'
import type { Inquiry } from '../useAnswer'
import { Calendar } from './Calendar'
import { type Days, dayOf, monthOf } from './days'
import { type Ask, parseMoment } from './question'
import { momentIn, offsetOfClock, toClock } from './zone'

const HOUR_MS = 3_600_000
const RECENT = [
  ['1 hour', HOUR_MS],
  ['1 day', 24 * HOUR_MS],
  ['7 days', 7 * 24 * HOUR_MS],
  ['30 days', 30 * 24 * HOUR_MS],
] as const
const MONTHS = [
  ['This month', 0],
  ['Last month', -1],
] as const

/** A moment of the address as users type it. No digit is lost. */
export function shortMoment(moment: string, zone: string): string {
  const [, clock = '', offset] = /^(.*)(Z|[+-]\d\d:\d\d)$/.exec(moment) ?? []
  const isOfZone = offset === offsetOfClock(Date.parse(`${clock}Z`), zone)
  return (isOfZone ? clock.replace(/(:\d\d):00$/, '$1') : moment).replace('T', ' ')
}

/** The day with which a typed time begins, or the empty text. */
function dayIn(typed: string): string {
  const [day = ''] = /^\d{4}-\d\d-\d\d/.exec(typed) ?? []
  return Number.isNaN(Date.parse(day)) ? '' : day
}

export function TimeMenu({ inquiry, ask }: { inquiry: Inquiry; ask: Ask }): JSX.Element {
  const { from, to, as_of } = inquiry.question
  const state = as_of ? 'Point in time' : from || to ? 'Time range' : 'All time'
  return (
    <Menu
      width={360}
      label={
        <>
          <Icon name="clock" />
          {state}
        </>
      }
    >
      {close => (
        <TimeForm
          inquiry={inquiry}
          ask={changes => {
            close()
            ask(changes)
          }}
        />
      )}
    </Menu>
  )
}

function TimeForm({ inquiry, ask }: { inquiry: Inquiry; ask: Ask }): JSX.Element {
  const { question, answer } = inquiry
  const [fault, setFault] = useState<Error>()
  const [zone, setZone] = useState(question.zone)
  const [texts, setTexts] = useState({
    from: shortMoment(question.from, zone),
    to: shortMoment(question.to, zone),
    as_of: shortMoment(question.as_of, zone),
  })
  const time_zone = zone === question.zone ? question.time_zone : zone
  const today = dayOf(toClock(Date.now(), zone))
  const zones = new Set([question.zone, 'UTC', ...Intl.supportedValuesOf('timeZone')])
  const askFor = ({ from, before }: Days) =>
    ask({ from: parseMoment(from, zone), to: parseMoment(before, zone), time_zone })

  function submit(event: Event): void {
    event.preventDefault()
    const form = new FormData(event.currentTarget as HTMLFormElement)
    const text = (name: string) => String(form.get(name) ?? '').trim()
    const moment = (name: string) => text(name) && parseMoment(text(name), zone)
    try {
      const [from, to, as_of] = [moment('from'), moment('to'), moment('as_of')]
      if (Date.parse(from) > Date.parse(to)) {
        throw new Error('The range ends before it begins. Exchange the two times.')
      }
      const live = as_of ? '' : question.live
      ask({ from, to, time_zone, as_of, revisions: text('revisions'), live })
    } catch (error) {
      setFault(error as Error)
    }
  }

  const field = (name: 'from' | 'to' | 'as_of', label: string) => (
    <label class="labelled">
      {label}
      <input
        class="input mono"
        name={name}
        autocomplete="off"
        placeholder="YYYY-MM-DD hh:mm:ss"
        value={texts[name]}
        onInput={event => setTexts({ ...texts, [name]: event.currentTarget.value })}
      />
    </label>
  )
  return (
    <form class="stack" onSubmit={submit}>
      <fieldset class="recent" aria-label="The most recent">
        {RECENT.map(([name, ms]) => (
          <button
            key={name}
            type="button"
            class="button small"
            onClick={() => ask({ from: momentIn(Date.now() - ms, zone), to: '', time_zone })}
          >
            {name}
          </button>
        ))}
      </fieldset>
      <fieldset class="recent" aria-label="Months">
        {MONTHS.map(([name, monthsLater]) => (
          <button
            key={name}
            type="button"
            class="button small"
            onClick={() => askFor(monthOf(today, monthsLater))}
          >
            {name}
          </button>
        ))}
      </fieldset>
      <Calendar
        start={dayIn(texts.from) || today}
        chosen={{ from: dayIn(texts.from), before: dayIn(texts.to) }}
        choose={({ from, before }) => setTexts({ ...texts, from, to: before })}
      />
      <div class="ends">
        {field('from', 'From')}
        {field('to', 'Before')}
      </div>
      <label class="labelled">
        Time zone
        <select class="input" value={zone} onChange={event => setZone(event.currentTarget.value)}>
          {[...zones].map(name => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <div class="stack earlier">
        {field('as_of', 'Show the collection as it was at')}
        {(answer?.collection.settings.revisions || question.revisions) && (
          <label class="row">
            <input
              type="checkbox"
              name="revisions"
              value="all"
              defaultChecked={question.revisions !== ''}
            />
            Include old revisions
          </label>
        )}
      </div>
      {fault && <Failure error={fault} />}
      <div class="row">
        <button type="submit" class="button primary push">
          Apply
        </button>
      </div>
    </form>
  )
}
