// The evidence of a period has every revision that was stored in it, but the screen and an export have only the newest.

import type { JSX } from 'preact'
import { counted, formatCount } from '../ui/format'
import { isPeriod } from './Evidence'
import { linkTo, type Question } from './question/question'
import type { Source } from './Source'
import type { Answer } from './useAnswer'

export interface RevisionCounts {
  shown: number
  stored: number
}

/** The counts of a period, if it has revisions that the screen leaves out. */
export async function countRevisions(
  source: Source,
  { selection }: Answer,
  signal: AbortSignal,
): Promise<RevisionCounts | undefined> {
  if (selection.all_revisions || !isPeriod(selection)) return undefined
  const { count: shown } = await source.count(selection, signal)
  const { count: stored } = await source.count({ ...selection, all_revisions: true }, signal)
  return stored > shown ? { shown, stored } : undefined
}

export function OldRevisions(props: { counts: RevisionCounts; question: Question }): JSX.Element {
  const { shown, stored } = props.counts
  return (
    <p>
      <b>An export and the evidence of this period differ.</b> The screen and an export have{' '}
      {counted(shown, 'record')}. The evidence has all {formatCount(stored)} revisions of the
      period, including those that were replaced later or that mark a deletion.{' '}
      <a href={linkTo({ ...props.question, revisions: 'all' })}>Include old revisions</a>
    </p>
  )
}
