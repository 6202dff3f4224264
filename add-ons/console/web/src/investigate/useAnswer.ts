// Loads the records of a question. Everything else on the screen is derived from this answer.

import { useEffect, useMemo, useState } from 'preact/hooks'
import type { Collection, Page } from '../api/types'
import { type Load, useLoad, Work } from '../ui/useLoad'
import { type Question, type Selection, selectionOf, sortOf, timeField } from './question/question'
import type { Source, Translation } from './Source'

const LIVE_INTERVAL_MS = 1000

export interface Answer {
  collection: Collection
  /** Fixed to the state that the records show, so that counts, exports and evidence agree with them. */
  selection: Selection
  query: Translation | undefined
  sort: string[]
  page: Page
}

/** What the parts of the view need to load more about an answer. */
export interface Inquiry {
  source: Source
  question: Question
  answer: Answer | undefined
  /** Changes with the selected records, but not with their order or with a live update. */
  subject: string
  work: Work
}

/** Waits until `isReady`, because the default time of the question is not known before. */
export function useAnswer(source: Source, question: Question, isReady: boolean) {
  const [isBusy, setBusy] = useState(false)
  const work = useMemo(() => Object.assign(new Work(), { onChange: setBusy }), [])
  const { query, filter, time, from, to, time_zone, as_of, revisions } = question
  const subject = JSON.stringify([query, filter, time, from, to, time_zone, as_of, revisions])

  async function ask(signal: AbortSignal): Promise<Answer> {
    const translation = query ? await source.translate(query, signal) : undefined
    const asked = selectionOf(question, translation?.filter)
    const collection = await source.describe(signal)
    // The server needs the time to warn if a follower has not reached it.
    const isFollowed = collection.settings.ended_field === '_change.ended'
    const end = isFollowed ? Infinity : Date.parse(collection.last_changed_at ?? '')
    const isPast = Date.parse(asked.as_of ?? '') < end
    const selection = isPast
      ? asked
      : { ...asked, as_of: undefined, as_of_seq: collection.size - 1 }
    const sort = sortOf(question, collection.records)
    const page = await source.page(selection, sort, undefined, signal)
    return {
      collection,
      selection,
      query: translation,
      sort,
      page: await source.withTimes(page, timeField(question), signal),
    }
  }

  const started = useLoad(isReady ? ask : undefined, [source, subject, question.sort], { work })
  const load: Load<Answer> = { ...started, isLoading: started.isLoading || !isReady }

  // The live view asks again when the collection has changed, but never while a request runs.
  const isLive = question.live !== ''
  const watch = useLoad(isLive ? signal => source.describe(signal) : undefined, [source, isLive], {
    everyMs: LIVE_INTERVAL_MS,
  })
  useEffect(() => {
    const shown = load.value?.collection
    if (watch.value && shown && watch.value.size !== shown.size && !work.isBusy) load.reload()
  }, [watch.value])

  const inquiry: Inquiry = { source, question, answer: load.value, subject, work }
  return { load, inquiry, isBusy, liveError: watch.error }
}

/** Loads something about the answer, but only after its records, so that it never delays them. */
export function useDetail<Value>(
  { source, answer, subject, work }: Inquiry,
  load: ((answer: Answer, signal: AbortSignal) => Promise<Value>) | undefined,
): Load<Value> {
  return useLoad(answer && load && (signal => load(answer, signal)), [source, subject], {
    version: answer,
    work,
  })
}
