// The sections that say how the records were selected, and to which log they belong.

import { type Child, element, readableTime, terms, visible } from './elements.js'
import { filterTerm } from './filter.js'
import type { Log, Remarks } from './report.js'

/** The description by the maker of the file. Next to a proven question, the maker's own is left out, because it can differ. */
export function selection(remarks: Remarks, hasQuestion: boolean): HTMLElement {
  const { filter, sort, limit, as_of, all_revisions, made_at } = remarks
  const question: [string, Child][] = [
    filterTerm(filter),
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
