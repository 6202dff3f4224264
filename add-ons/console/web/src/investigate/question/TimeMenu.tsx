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

type TimePart = 'from' | 'to' | 'as_of'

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

/** A time of the address as users type it in `zone`. No digit is lost. */
export function shortMoment(text: string, zone: string): string {
  const [hasOffset, fraction = ''] = /(\.\d+)?(?:Z|[+-]\d\d:\d\d)$/.exec(text) ?? []
  if (!hasOffset || Number.isNaN(Date.parse(text))) return text
  const [, clock = '', offset] = /^(.{19})(.*)$/.exec(momentIn(Date.parse(text), zone)) ?? []
  const exact = clock + fraction
  // The hour that the clocks repeat needs its offset.
  const isClear = offset === offsetOfClock(Date.parse(`${clock}Z`), zone)
  return (isClear ? exact.replace(/:00$/, '') : exact + offset).replace('T', ' ')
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
  // Only edited times are read in the chosen zone. The others keep their value, so a moment does not move.
  const [edited, setEdited] = useState<Partial<Record<TimePart, string>>>({})
  const textOf = (name: TimePart) => edited[name] ?? shortMoment(question[name], zone)
  const time_zone = zone === question.zone ? question.time_zone : zone
  const today = dayOf(toClock(Date.now(), zone))
  const zones = new Set([question.zone, 'UTC', ...Intl.supportedValuesOf('timeZone')])
  const askFor = ({ from, before }: Days) => ask({ from, to: before, time_zone })

  function submit(event: Event): void {
    event.preventDefault()
    const form = new FormData(event.currentTarget as HTMLFormElement)
    const typed = (name: TimePart) => (edited[name] ?? question[name]).trim()
    const moment = (name: TimePart) => typed(name) && parseMoment(typed(name), zone)
    // A whole day stays a day, so that it follows a later change of the zone.
    const end = (name: TimePart) =>
      typed(name) === dayIn(typed(name)) ? typed(name) : moment(name)
    try {
      if (Date.parse(moment('from')) > Date.parse(moment('to'))) {
        throw new Error('The range ends before it begins. Exchange the two times.')
      }
      const as_of = moment('as_of')
      const revisions = String(form.get('revisions') ?? '')
      const live = as_of ? '' : question.live
      ask({ from: end('from'), to: end('to'), time_zone, as_of, revisions, live })
    } catch (error) {
      setFault(error as Error)
    }
  }

  const field = (name: TimePart, label: string) => (
    <label class="labelled">
      {label}
      <input
        class="input mono"
        autocomplete="off"
        placeholder="YYYY-MM-DD hh:mm:ss"
        value={textOf(name)}
        onInput={event => setEdited({ ...edited, [name]: event.currentTarget.value })}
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
        start={dayIn(textOf('from')) || today}
        chosen={{ from: dayIn(textOf('from')), before: dayIn(textOf('to')) }}
        choose={({ from, before }) => setEdited({ ...edited, from, to: before })}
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
