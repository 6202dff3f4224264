// Asks the server for the hours with unusually many or few records, and assigns them to bars.

import { parseMoment, type Question, selectionOf, timeField } from '../question/question'
import { fromClock, toClock } from '../question/zone'
import type { Episode, Source } from '../Source'
import type { Answer } from '../useAnswer'
import type { Bar, Bars } from './bars'

/** Slight differences occur every few days, so they would mark all longer bars. */
const SLIGHT_BAR_MS_MAX = 86_400_000

export async function loadEpisodes(
  source: Source,
  question: Question,
  { selection, collection, query }: Answer,
  { bars, last }: Bars,
  signal: AbortSignal,
): Promise<Episode[]> {
  // Time after the state that is shown is not silence.
  const changed = selection.as_of ?? collection.last_changed_at ?? collection.created_at
  const present = timeField(question) ? Date.now() : Date.parse(changed)
  const end = question.to
    ? Date.parse(parseMoment(question.to, question.zone))
    : fromClock(last, question.zone)
  const [since, until] = [fromClock(bars[0]?.start ?? last, question.zone), Math.min(end, present)]
  if (since > until) return []
  const body = {
    ...selection,
    // The server learns from the records before the range.
    filter: selectionOf({ ...question, from: '', to: '' }, query?.filter).filter,
    time: timeField(question) || '$time',
    since: new Date(since).toISOString(),
    until: new Date(until).toISOString(),
  }
  return source.unusual(body, signal)
}

/** Adds to each bar an episode that overlaps it, if possible a strong one. */
export function withEpisodes(bars: Bar[], episodes: Episode[], zone: string): Bar[] {
  return bars.map(bar => {
    const within = episodes.filter(
      it =>
        toClock(Date.parse(it.from), zone) < bar.end &&
        toClock(Date.parse(it.to), zone) > bar.start,
    )
    const slight = bar.end - bar.start <= SLIGHT_BAR_MS_MAX ? within[0] : undefined
    return { ...bar, episode: within.find(it => it.strong) ?? slight }
  })
}
