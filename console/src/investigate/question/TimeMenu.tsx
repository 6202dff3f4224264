// The time range, the earlier moment, and old revisions.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { Icon } from '../../ui/Icon'
import { Menu } from '../../ui/Menu'
import { Failure } from '../../ui/parts'
import type { Inquiry } from '../useAnswer'
import { type Ask, parseMoment } from './question'
import { momentIn, offsetOfClock } from './zone'

const HOUR_MS = 3_600_000
const RECENT = [
  ['1 hour', HOUR_MS],
  ['1 day', 24 * HOUR_MS],
  ['7 days', 7 * 24 * HOUR_MS],
  ['30 days', 30 * 24 * HOUR_MS],
] as const

/** A moment of the address as users type it. No digit is lost. */
export function shortMoment(moment: string, zone: string): string {
  const [, clock = '', offset] = /^(.*)(Z|[+-]\d\d:\d\d)$/.exec(moment) ?? []
  const isOfZone = offset === offsetOfClock(Date.parse(`${clock}Z`), zone)
  return (isOfZone ? clock.replace(/(:\d\d):00$/, '$1') : moment).replace('T', ' ')
}

export function TimeMenu({ inquiry, ask }: { inquiry: Inquiry; ask: Ask }): JSX.Element {
  const { from, to, as_of } = inquiry.question
  const state = as_of ? 'Point in time' : from || to ? 'Time range' : 'All time'
  return (
    <Menu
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

  function submit(event: Event): void {
    event.preventDefault()
    const form = new FormData(event.currentTarget as HTMLFormElement)
    const text = (name: string) => String(form.get(name) ?? '').trim()
    const moment = (name: string) => text(name) && parseMoment(text(name), question.zone)
    try {
      const [from, to, as_of] = [moment('from'), moment('to'), moment('as_of')]
      if (Date.parse(from) > Date.parse(to)) {
        throw new Error('The range ends before it begins. Exchange the two times.')
      }
      ask({ from, to, as_of, revisions: text('revisions'), live: as_of ? '' : question.live })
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
        defaultValue={shortMoment(question[name], question.zone)}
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
            onClick={() => ask({ from: momentIn(Date.now() - ms, question.zone), to: '' })}
          >
            {name}
          </button>
        ))}
      </fieldset>
      {field('from', 'From')}
      {field('to', 'Before')}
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
        <span class="muted small">Times are in {question.zone}.</span>
        <button type="submit" class="button primary push">
          Apply
        </button>
      </div>
    </form>
  )
}
