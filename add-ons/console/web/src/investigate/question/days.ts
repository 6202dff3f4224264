// Calculates with days of the calendar. They are texts such as `2026-03-04`, and have no time zone.

const DAY_MS = 86_400_000

/** A range of days. It does not include the day `before`. */
export interface Days {
  from: string
  before: string
}

/** The day of a clock's time, which is given like a moment in UTC. */
export function dayOf(clock: number): string {
  return new Date(clock).toISOString().slice(0, 'YYYY-MM-DD'.length)
}

export function addDays(day: string, count: number): string {
  return dayOf(Date.parse(day) + count * DAY_MS)
}

/** The month of a day, or the one that is `monthsLater` after it. */
export function monthOf(day: string, monthsLater = 0): Days {
  const first = (months: number) => {
    const date = new Date(day)
    return dayOf(date.setUTCMonth(date.getUTCMonth() + months, 1))
  }
  return { from: first(monthsLater), before: first(monthsLater + 1) }
}

export function daysOfMonth({ from, before }: Days): string[] {
  const length = (Date.parse(before) - Date.parse(from)) / DAY_MS
  return Array.from({ length }, (_, index) => addDays(from, index))
}
