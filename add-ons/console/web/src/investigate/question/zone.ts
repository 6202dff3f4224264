// Converts between moments and the clock of a time zone. A time of that clock is given like a moment in UTC.

const DAY_MS = 86_400_000
const formats = new Map<string, Intl.DateTimeFormat>()

/** The offset of `zone` at a moment, such as `+01:00`. It is `Z` in UTC. */
function offsetAt(time: number, zone: string): string {
  if (zone === 'UTC' || Number.isNaN(time)) return 'Z'
  const format =
    formats.get(zone) ??
    new Intl.DateTimeFormat('en-US', { timeZone: zone, timeZoneName: 'longOffset' })
  formats.set(zone, format)
  return /[+-]\d\d:\d\d/.exec(format.format(time))?.[0] ?? '+00:00'
}

const offsetMs = (offset: string) => -Date.parse(`1970-01-01T00:00:00${offset}`)

/** What the clocks of `zone` show at a moment. */
export function toClock(time: number, zone: string): number {
  return time + offsetMs(offsetAt(time, zone))
}

/** The offset of a time of the clock. If the clock skips or repeats it, this is the offset before the change. */
export function offsetOfClock(clock: number, zone: string): string {
  const before = offsetAt(clock - DAY_MS, zone)
  const fits = (offset: string) => offsetAt(clock - offsetMs(offset), zone) === offset
  return [before, offsetAt(clock + DAY_MS, zone)].find(fits) ?? before
}

/** The moment at which the clocks of `zone` show a time. */
export function fromClock(clock: number, zone: string): number {
  return clock - offsetMs(offsetOfClock(clock, zone))
}

/** A moment in RFC 3339, to the second, with the offset of `zone`. */
export function momentIn(time: number, zone: string): string {
  return new Date(toClock(time, zone)).toISOString().slice(0, -5) + offsetAt(time, zone)
}

/** Whether the browser knows a zone of this name. An address can contain any text. */
export function isZone(name: string): boolean {
  try {
    return name !== '' && offsetAt(0, name) !== ''
  } catch (error) {
    if (error instanceof RangeError) return false
    throw error
  }
}
