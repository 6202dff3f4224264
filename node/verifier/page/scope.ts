// The sections that say what the records prove, how they were selected, and to which log they belong.

import { until } from './answer.js'
import {
  type Child,
  counted,
  element,
  escapedJson,
  readableTime,
  terms,
  visible,
} from './elements.js'
import type { CheckedRecord, Complete, Log, Remarks, Report } from './report.js'

const point = (lead: string, ...rest: Child[]) => element('li', element('b', lead), ' ', ...rest)

/** What is proven, and what is not. */
export function claims(report: Report, log: Log): HTMLElement {
  const { verdict, records, complete, unverifiedAnswer } = report
  const hasRecords = records.length > 0
  const isProven = verdict === 'proven'
  const witnessed = records.filter(record => record.witnesses.length > 0).length
  const absent = records.filter(record => record.content === null).length
  const proven = element(
    'ul',
    point(
      'Origin.',
      'The holder of the signing key has signed a log of the collection ',
      element('code', visible(log.collection)),
      hasRecords ? ' that contains each record below.' : '.',
    ),
    complete !== null &&
      point(
        'The statement.',
        `According to a statement in this log, the result is complete up to ${until(complete)}. ` +
          'The operator cannot deny this statement later.',
      ),
    hasRecords &&
      point(
        'Content.',
        'No character of a record has changed since it was signed. This includes its name, its ' +
          'revision, its time and its writer.',
      ),
    records.length > 1 &&
      point('Order.', 'A record with a lower position comes earlier in the same log.'),
    witnessed > 0 &&
      point(
        'Witnesses.',
        `For ${share(witnessed, records)}, a witness whose key you gave has signed the log too.`,
      ),
  )
  const open = element(
    'ul',
    ...(complete === null ? withoutAnswer(unverifiedAnswer) : withAnswer(complete)),
    point(
      'Truth.',
      'A record shows what was stored, not that it happened. The name of a writer is that of an ' +
        'account in the database.',
    ),
    point(
      'The time.',
      'Times come from the clock of the database, which its operator controls.',
      records.some(record => record.hasStamp) &&
        ' The file also carries a time stamp of a third party. This page does not check it; the ' +
          'command “blockdb check” does.',
    ),
    witnessed < records.length &&
      point(
        'A single history.',
        'The holder of the signing key can sign a second, different log. ',
        witnessed === 0
          ? 'Independent witnesses guard against this, but no signature of a witness was confirmed.'
          : `No signature of a witness was confirmed for ${share(records.length - witnessed, records)}.`,
      ),
    witnessed === records.length &&
      complete?.witnesses.length === 0 &&
      point(
        'A single history.',
        'The holder of the signing key can sign a second, different log. Independent witnesses ' +
          'guard against this, but no signature of a witness was confirmed for the statement.',
      ),
    absent > 0 &&
      point('Missing content.', `The content of ${share(absent, records)} was erased or withheld.`),
  )
  return element(
    'div.claims',
    element(
      'section',
      element('h2', isProven ? 'What is proven' : 'What your key can prove'),
      proven,
    ),
    element('section', element('h2', 'What is not proven'), open),
  )
}

function withoutAnswer(reason: string | null): Child[] {
  return [
    point(
      'Completeness.',
      'The log can contain other records, also ones that match the same search.',
      reason !== null &&
        element(
          'span',
          ' The file has a proof of completeness, but it is not sufficient: ',
          visible(reason),
        ),
    ),
    point('The current state.', 'A record can have a later revision, or be erased by now.'),
  ]
}

function withAnswer(complete: Complete): Child[] {
  const { erased, statement } = complete
  return [
    point(
      'That the statement is right.',
      `Completeness rests on the operator’s signed statement at position ${statement} until ` +
        'it is audited with “blockdb verify” or “blockdb monitor --copy”. Witnesses do not audit.',
    ),
    erased !== '0' &&
      point(
        'Erased records.',
        `${counted(Number(erased), 'record')} of the collection ${erased === '1' ? 'is' : 'are'} ` +
          'erased. An erased record may have matched the question.',
      ),
    point(
      'The current state.',
      `After ${until(complete)}, records can have been added, revised or erased.`,
    ),
  ]
}

function share(count: number, records: CheckedRecord[]): string {
  if (count === records.length) return count === 1 ? 'the record' : 'each record'
  return `${count.toLocaleString('en')} of the ${counted(records.length, 'record')}`
}

/** The description by the maker of the file. Next to a proven question, the maker's own is left out, because it can differ. */
export function selection(remarks: Remarks, hasQuestion: boolean): HTMLElement {
  const { filter, sort, limit, as_of, all_revisions, made_at } = remarks
  const question: [string, Child][] = [
    ['Filter', filter === '{}' ? 'None' : element('code', element('bdi', escapedJson(filter)))],
    ['Revisions', all_revisions ? 'All revisions' : 'The newest revision of each key'],
    ['State as of', as_of !== null && visible(readableTime(as_of))],
  ]
  const heading = hasQuestion ? 'About the file ' : 'Selection of the records '
  return element(
    'section.selection',
    element('h2', heading, element('span.tag', 'Not signed')),
    element('p.note', 'This is a statement of the maker of the file. No check can confirm it.'),
    terms(
      'facts',
      ...(hasQuestion ? [] : question),
      ['Sorted by', sort.length > 0 && element('code', visible(sort.join(', ')))],
      ['Limit', !hasQuestion && limit !== null && element('span', 'The first ', visible(limit))],
      ['File made', visible(readableTime(made_at))],
    ),
  )
}

/** The signed checkpoint, for experts who compare it with their own. */
export function signedLog(log: Log): HTMLElement {
  return element(
    'section.log',
    element('h2', 'The signed log'),
    element('p.note', 'An expert can compare these values with a checkpoint from another source.'),
    terms(
      'facts',
      ['Name', element('code', visible(log.origin))],
      ['Entries', log.size],
      ['Root hash', element('code', log.root)],
      ['Replaces', log.replaces !== null && visible(log.replaces)],
    ),
  )
}
