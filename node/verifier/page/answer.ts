// Shows the question of an answer and its result.

import { counted, element, escapedJson, readableTime, terms, visible } from './elements.js'
import type { Complete, Log, Report } from './report.js'

const ASKED: Record<Complete['form'], string> = {
  records: 'The newest revision of each key',
  history: 'All revisions',
  totals: 'Totals of the newest revisions',
}

/** Up to where the answer is complete. */
function until({ time, earlierPosition }: Complete): string {
  return earlierPosition === null ? readableTime(time) : `position ${earlierPosition} of the log`
}

/** The result as a sentence. `records` is the number of those that the page shows. */
export function resultOf({ count, erased }: Complete, records: number): string {
  const others = erased === '0' ? '' : ', apart from erased ones'
  if (count !== null) return `The query has ${counted(Number(count), 'matching record')}${others}.`
  return `No ${records > 0 ? 'other ' : ''}record matches the query${others}.`
}

export function answerSection(
  { verdict, records }: Report,
  complete: Complete,
  log: Log,
): HTMLElement {
  const { filter, form, sum, erased, erasedRevisions, erasedUnlisted, witnesses } = complete
  const isSigned = verdict === 'proven' || verdict === 'warned'
  const revisions = erasedRevisions.map(([key, revision, reason]) =>
    element('div', visible(key), `, revision ${revision}. Reason: `, visible(reason)),
  )
  const more =
    erasedUnlisted > 0 && element('div', `And ${erasedUnlisted.toLocaleString('en')} more`)
  const scope = complete.isPeriod ? 'period' : 'whole collection'
  const shown = records.length > 0 ? `The ${counted(records.length, 'record')} below. ` : ''
  return element(
    'section.answer',
    element('h2', 'The query and its result ', !isSigned && element('span.tag.open', 'Not proven')),
    element('p.note', 'The sender has chosen this query. Other queries can return other records.'),
    terms(
      'facts',
      ['Collection', element('code', visible(log.collection))],
      ['Filter', filter === '{}' ? 'None' : element('code', element('bdi', escapedJson(filter)))],
      ['Revisions', ASKED[form] + (complete.isPeriod ? ' in the period' : '')],
      ['Result', shown + resultOf(complete, records.length)],
      [
        'Sum',
        sum !== null &&
          element('span', element('b', sum[1]), ' in the field ', element('code', visible(sum[0]))),
      ],
      ['Complete up to', isSigned && until(complete)],
      ['Erased', erased !== '0' && `${counted(Number(erased), 'record')} of the ${scope}`],
      ['Erased matches', revisions.length > 0 && element('div', ...revisions, more)],
      [
        'Witnessed by',
        witnesses.length > 0 &&
          element('div', ...witnesses.map(name => element('div', visible(name)))),
      ],
    ),
  )
}
