// Counts the records of a question per period. The times of bars are those of the zone's clock (question/zone.ts).

import { hasFields, type Json, tagged } from '../../api/json'
import { parseMoment, type Question, timeField, timeTarget } from '../question/question'
import { toClock } from '../question/zone'
import type { Episode, Source } from '../Source'
import type { Answer } from '../useAnswer'

export interface Bar {
  start: number
  end: number
  count: number
  /** Unusual hours that overlap the bar. */
  episode?: Episode
}

export interface Bars {
  bars: Bar[]
  /** The length of a bar in words. */
  period: string
  /** The number of matching records that have no time in the chosen field. */
  untimed: number
  /** The last moment of the chart. The last bar can end later. */
  last: number
}

interface Step {
  /** The period of the server's groups, of which a bar has `times`. */
  per: keyof typeof LENGTHS_MS
  times: number
}

const BARS_MAX = 130
const DAY_MS = 86_400_000
const LENGTHS_MS = {
  minute: 60_000,
  hour: 3_600_000,
  day: DAY_MS,
  month: 30 * DAY_MS,
  year: 365 * DAY_MS,
}
const STEPS: Step[] = (
  [
    ['minute', [1, 5, 15, 30]],
    ['hour', [1, 3, 6, 12]],
    ['day', [1, 3, 7]],
    ['month', [1, 3]],
    ['year', [1, 10]],
  ] as const
).flatMap(([per, multiples]) => multiples.map(times => ({ per, times })))

/** The start of the bar that contains `time`, or of the bar that is `later` bars after it. */
function startOf(time: number, { per, times }: Step, later = 0): number {
  if (per !== 'month' && per !== 'year') {
    const length = LENGTHS_MS[per] * times
    return (Math.floor(time / length) + later) * length
  }
  const months = per === 'year' ? 12 * times : times
  const date = new Date(time)
  const month = date.getUTCFullYear() * 12 + date.getUTCMonth()
  return new Date(0).setUTCFullYear(0, (Math.floor(month / months) + later) * months)
}

/** The only value in a part of a group, which the server nests at the dots of its field. */
export function innermost(value: Json | undefined): Json | undefined {
  return hasFields(value) ? innermost(Object.values(value)[0]) : value
}

/** The first and the last moment of the chart. They are NaN if no record has a time. */
async function spanOf(source: Source, question: Question, answer: Answer, signal: AbortSignal) {
  const from = question.from ? Date.parse(parseMoment(question.from, question.zone)) : undefined
  const to = question.to ? Date.parse(parseMoment(question.to, question.zone)) - 1 : undefined
  if (from !== undefined && to !== undefined) return [from, to] as const
  if (!timeField(question)) {
    const { created_at, last_changed_at } = answer.collection
    const last = answer.selection.as_of ?? last_changed_at ?? created_at
    return [from ?? Date.parse(created_at), to ?? Date.parse(last)] as const
  }
  const target = [timeTarget(question)]
  const [group] = await source.aggregate({ ...answer.selection, min: target, max: target }, signal)
  const read = (value?: Json) => Date.parse(tagged(innermost(value), '$timestamp') ?? '')
  return [from ?? read(group?.min), to ?? read(group?.max)] as const
}

export async function loadBars(
  source: Source,
  question: Question,
  answer: Answer,
  signal: AbortSignal,
): Promise<Bars> {
  if (answer.page.records.length === 0) return { bars: [], period: '', untimed: 0, last: 0 }
  const span = await spanOf(source, question, answer, signal)
  let first = toClock(span[0], question.zone)
  let last = toClock(span[1], question.zone)
  const fits = ({ per, times }: Step) => last - first <= BARS_MAX * times * LENGTHS_MS[per]
  const step = STEPS.find(fits) ?? { per: 'year', times: 100 }
  const body = {
    ...answer.selection,
    per: step.per,
    time: timeTarget(question),
    time_zone: question.zone,
  }

  const counts = new Map<number, number>()
  let untimed = 0
  for (const { time, count } of await source.aggregate(body, signal)) {
    if (!time) {
      untimed += count
      continue
    }
    const start = startOf(Date.parse(time.replace(/[+-]\d\d:\d\d$/, 'Z')), step)
    counts.set(start, (counts.get(start) ?? 0) + count)
    first = Math.min(first, start)
    last = Math.max(last, start)
  }

  const bars: Bar[] = []
  for (let start = startOf(first, step); start <= last; start = startOf(start, step, 1)) {
    bars.push({ start, end: startOf(start, step, 1), count: counts.get(start) ?? 0 })
  }
  const period = step.times === 1 ? step.per : `${step.times} ${step.per}s`
  return { bars, period, untimed, last }
}
