// Shows the question of an answer and its result.

import { counted, element, readableTime, terms, visible } from './elements.js'
import { filterTerm } from './filter.js'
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

/** The topics whose warnings mean that a result can lack records. */
const LOSS_TOPICS = ['completeness', 'restores', 'time']

/** The result as a sentence, with the reservations of the verdict. */
export function resultOf({ records, lines }: Report, { count, erased }: Complete): string {
  const canLack = lines.some(
    it => LOSS_TOPICS.includes(it.topic) && (it.rank === 'warning' || it.rank === 'missing'),
  )
  const exceptions = [
    erased !== '0' && 'erased ones',
    canLack && 'any that can be missing for the reason above',
  ].filter(Boolean)
  const others = exceptions.length > 0 ? `, apart from ${exceptions.join(' and ')}` : ''
  if (count !== null) return `The query has ${counted(Number(count), 'matching record')}${others}.`
  return `No ${records.length > 0 ? 'other ' : ''}record matches the query${others}.`
}

export function answerSection(report: Report, complete: Complete, log: Log): HTMLElement {
  const { verdict, records } = report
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
      filterTerm(filter),
      ['Revisions', ASKED[form] + (complete.isPeriod ? ' in the period' : '')],
      ['Result', shown + resultOf(report, complete)],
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
