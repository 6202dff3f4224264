// Counts, sizes and times as text. All times are in UTC, so that colleagues see the same.

export function formatCount(count: number): string {
  return count.toLocaleString('en-US')
}

/** For example `1 record` or `1,200 records`. */
export function counted(count: number, noun: string, plural = `${noun}s`): string {
  return `${formatCount(count)} ${count === 1 ? noun : plural}`
}

export function formatBytes(bytes: number): string {
  const units = ['bytes', 'KiB', 'MiB', 'GiB', 'TiB']
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1)
  return `${(bytes / 1024 ** power).toFixed(power > 0 ? 1 : 0)} ${units[power]}`
}

/** For example `2026-03-04 09:30:00`, of an RFC 3339 text or of milliseconds since 1970. */
export function formatTime(time: string | number): string {
  const date = new Date(time)
  if (Number.isNaN(date.getTime())) return String(time)
  return date.toISOString().slice(0, -5).replace('T', ' ')
}

/** A duration in its largest unit, such as `3 hours`. */
export function formatDuration(seconds: number): string {
  if (seconds < 60) return counted(Math.floor(seconds), 'second')
  if (seconds < 3600) return counted(Math.floor(seconds / 60), 'minute')
  if (seconds < 2 * 86_400) return counted(Math.floor(seconds / 3600), 'hour')
  return counted(Math.floor(seconds / 86_400), 'day')
}

/** For example `3 hours ago`, by the browser's clock. */
export function formatAge(time: string): string {
  const seconds = (Date.now() - Date.parse(time)) / 1000
  if (seconds < -60) return `in ${formatDuration(-seconds)}`
  return seconds < 5 ? 'just now' : `${formatDuration(seconds)} ago`
}
