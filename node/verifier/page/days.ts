// Turns the months and the time zone that a reader has asked for into days with offsets, which the verifier reads.

import type { Asked } from './report.js'

/** An unknown zone stays in the text of the day, so that the verifier refuses it. */
export function withOffsets({ zone, ...asked }: Asked & { zone?: string }): Asked {
  const bound = (text: string | undefined, isLast: boolean) => {
    const day = toDay(text ?? '', isLast)
    if (!zone || !/^\d{4}-\d\d-\d\d$/.test(day)) return day
    return day + (offsetOf(`${day}T${isLast ? '23:59:59' : '00:00:00'}`, zone) ?? ` in ${zone}`)
  }
  return { ...asked, since: bound(asked.since, false), until: bound(asked.until, true) }
}

/** The first or the last day of a month such as `2026-03`. Other text is returned unchanged. */
function toDay(text: string, isLast: boolean): string {
  const [, year, month] = /^(\d{4})-(0[1-9]|1[0-2])$/.exec(text) ?? []
  if (!month) return text
  return `${text}-${isLast ? new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate() : '01'}`
}

/** The offset of a local time, such as `+01:00`. Null for an unknown zone or an invalid time. */
function offsetOf(clock: string, timeZone: string): string | null {
  try {
    const format = new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
    const offsetAt = (time: string) =>
      /[+-]\d\d:\d\d/.exec(format.format(Date.parse(time)))?.[0] ?? '+00:00'
    // The first offset is that of a moment some hours away, so it only serves to find the right moment.
    return offsetAt(clock + offsetAt(`${clock}Z`))
  } catch (error) {
    if (error instanceof RangeError) return null
    throw error
  }
}
