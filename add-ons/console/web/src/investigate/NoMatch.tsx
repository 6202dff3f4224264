// Explains an empty result, because a wrong name or type must not look like "it never happened".

import type { JSX } from 'preact'
import { isObject, type JsonObject } from '../api/json'
import { Empty, Failure, Notice } from '../ui/parts'
import { Removals } from '../ui/Removals'
import { Text } from '../ui/Text'
import { fieldsIn } from './question/conditions'
import { fieldsOf, labelOf } from './question/fields'
import { searchesIn } from './question/hits'
import { timeField } from './question/question'
import type { Source } from './Source'
import { type Answer, type Inquiry, useDetail } from './useAnswer'

/** The number of the newest records in which a missing field is looked for. */
const EXAMINED_MAX = 10_000

/** Whether two names differ only in case, in separators, in their parents, or in about one letter. */
function isSimilar(typed: string, known: string): boolean {
  const letters = (name: string) => name.toLowerCase().replace(/[^\p{L}\p{N}]/gu, '')
  const [short = '', long = ''] = [letters(typed), letters(known)].sort(
    (a, b) => a.length - b.length,
  )
  if (short.length > 1 && long.includes(short)) return true
  const shared = [...long].filter(letter => short.includes(letter)).length
  return long.length - short.length <= 1 && long.length > 2 && shared >= long.length - 1
}

async function explain(
  source: Source,
  { collection, selection, query, page }: Answer,
  signal: AbortSignal,
) {
  const newest = { $seq: { $gte: collection.size - EXAMINED_MAX } }
  const recent = (filter: JsonObject) => ({
    filter: { $and: [newest, filter] },
    time_zone: selection.time_zone,
    all_revisions: true,
  })
  const sample = await source.page(
    { filter: {}, as_of_seq: collection.size - 1 },
    ['-$seq'],
    undefined,
    signal,
  )
  const known = fieldsOf(sample.records).map(field => field.path)
  const notes = [...(query?.hints ?? [])]

  for (const field of new Set(fieldsIn(selection.filter))) {
    // The note of the server is shown above the result.
    if (page.left_out?.some(it => it.field === field)) continue
    if (known.some(path => `${labelOf(path)}.`.startsWith(`${labelOf(field)}.`))) continue
    const having = { ...recent({ [field]: { $exists: true } }), limit: 1 }
    if ((await source.find(having, signal)).records.length > 0) continue
    const subject =
      collection.size <= EXAMINED_MAX ? 'No record has' : 'None of the newest records has'
    const similar = known.filter(path => isSimilar(field, path)).slice(0, 3)
    const advice =
      similar.length > 0
        ? `Did you mean ${similar.map(it => `“${it}”`).join(' or ')}?`
        : 'Check its spelling.'
    notes.push(`${subject} the field “${field}”. ${advice}`)
  }
  if (searchesIn(selection.filter).length > 0) {
    notes.push(
      'A search finds whole words, with the punctuation that you type. For a part of a word, add *, as in *denied*.',
    )
  }

  const body = { ...recent(selection.filter), limit: 1, explain: true }
  const explained = await source.find<{ records_found: number }>(body, signal)
  if (explained.records_found > 0 && !selection.all_revisions && !selection.as_of) {
    notes.push(
      'An old revision or a soft-deleted record matches. Choose “Include old revisions” in the time menu.',
    )
  }
  return notes
}

/** The one key that a filter asks for. */
function keyOf(filter: JsonObject): string | undefined {
  const condition = filter.$key
  const key = condition !== undefined && isObject(condition) ? condition.$eq : condition
  return typeof key === 'string' ? key : undefined
}

export function NoMatch({ inquiry, answer }: { inquiry: Inquiry; answer: Answer }): JSX.Element {
  const { name, records, last_changed_at } = answer.collection
  const { question } = inquiry
  const isEmpty = records === 0
  const key = keyOf(answer.selection.filter)
  const removals = <Removals collection={name} recordKey={key} version={last_changed_at} />
  const notes = useDetail(
    inquiry,
    isEmpty ? undefined : (it, signal) => explain(inquiry.source, it, signal),
  )
  if (isEmpty) {
    return (
      <Empty title="This collection has no records">
        {removals}
        <p>With Live, new records appear as they are stored.</p>
      </Empty>
    )
  }
  return (
    <Empty title="No records match">
      {removals}
      {notes.error && <Failure error={notes.error} retry={notes.reload} />}
      {(question.from || question.to) && !timeField(question) && (
        <p>
          The range is that of the commit time, at which records were stored. For the time of the
          events, configure the collection's <code>time_field</code>.
        </p>
      )}
      {notes.value?.length === 0 && <p>Remove a condition, or choose a longer time range.</p>}
      {notes.value?.map(note => (
        <Notice key={note} tone="warn">
          <p class="sentence">
            <Text text={note} lengthMax={600} />
          </p>
        </Notice>
      ))}
    </Empty>
  )
}
