// A month in which the user clicks the first and the last day of a range. Days are texts such as `2026-03-04`.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { addDays, type Days, daysOfMonth, monthOf } from './days'

const WEEKDAYS = ['Mo', 'Tu', 'We', 'Th', 'Fr', 'Sa', 'Su']

const nameOf = (day: string, parts: Intl.DateTimeFormatOptions) =>
  new Date(day).toLocaleDateString('en-GB', { timeZone: 'UTC', ...parts })

export function Calendar(props: {
  /** A day of the month that is shown first. */
  start: string
  chosen: Days
  choose: (days: Days) => void
}): JSX.Element {
  const { chosen, choose } = props
  const [month, setMonth] = useState(() => monthOf(props.start))
  const [firstClick, setFirstClick] = useState<string>()
  const name = nameOf(month.from, { month: 'long', year: 'numeric' })
  const blankCount = (new Date(month.from).getUTCDay() + 6) % 7

  function click(day: string): void {
    const [first = day, last = day] = [firstClick ?? day, day].sort()
    choose({ from: first, before: addDays(last, 1) })
    setFirstClick(firstClick ? undefined : day)
  }

  const turn = (label: string, sign: string, months: number) => (
    <button
      type="button"
      class="button quiet small"
      aria-label={label}
      onClick={() => setMonth(monthOf(month.from, months))}
    >
      {sign}
    </button>
  )
  return (
    <fieldset class="calendar" aria-label="Calendar">
      <div class="month">
        {turn('Previous year', '«', -12)}
        {turn('Previous month', '‹', -1)}
        <button
          type="button"
          class="button quiet small"
          title="Choose the whole month"
          onClick={() => {
            setFirstClick(undefined)
            choose(month)
          }}
        >
          {name}
        </button>
        {turn('Next month', '›', 1)}
        {turn('Next year', '»', 12)}
      </div>
      <div class="days">
        {WEEKDAYS.map(weekday => (
          <span key={weekday} class="muted small" aria-hidden="true">
            {weekday}
          </span>
        ))}
        {WEEKDAYS.slice(0, blankCount).map(weekday => (
          <span key={`blank ${weekday}`} />
        ))}
        {daysOfMonth(month).map((day, index) => (
          <button
            key={day}
            type="button"
            aria-label={nameOf(day, { dateStyle: 'long' })}
            aria-pressed={chosen.from !== '' && chosen.from <= day && day < chosen.before}
            onClick={() => click(day)}
          >
            {index + 1}
          </button>
        ))}
      </div>
    </fieldset>
  )
}
