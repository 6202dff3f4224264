// Shows checked records as one table, with the sums of their amounts.

import { type Column, columnsOf } from './columns.js'
import { saveCsv } from './csv.js'
import { type Child, counted, element, readableTime, visible } from './elements.js'
import type { CheckedRecord, Report, Row } from './report.js'
import { formatAmount, newestRevisions, sumOf } from './sums.js'

/** More fields or longer values would not fit on a sheet of paper. */
const FIELDS_MAX = 10
const VALUE_LENGTH_MAX = 80
/** A key, an amount or a time is only readable in one piece. */
const UNBROKEN = /^\S{1,25}$/

type Fact = [head: string, value: (record: CheckedRecord) => Child]

/** The table, and the notes that belong to it. */
export function recordTable({ verdict, records, log }: Report, mark: string): HTMLElement[] {
  const allColumns = columnsOf(records)
  const fields = allColumns.filter(column => !repeatsKey(column))
  const columns = fields.slice(0, FIELDS_MAX)
  const facts = factsOf(records)
  const summed = newestRevisions(records)
  // A sum that leaves out a record would be wrong.
  const canSum = summed.every(record => Array.isArray(record.content))
  const sums = columns.map(column => (canSum ? sumOf(column, summed) : null))
  const hasSums = sums.some(sum => sum !== null)
  const cell = (tag: string, index: number, ...children: Child[]) =>
    element(sums[index] ? `${tag}.amount` : tag, ...children)

  const head = element(
    'tr',
    ...facts.map(([name]) => element('th', name)),
    ...columns.map((column, index) => cell('th', index, heading(column))),
  )
  const rows = records.map(record =>
    element(
      'tr',
      ...facts.map(([, value]) => element('td', value(record))),
      ...columns.map((column, index) => cell('td', index, shortValue(column.values.get(record)))),
    ),
  )
  const sumHead = element('th', 'Sum')
  sumHead.setAttribute('colspan', String(facts.length))
  const sumCells = sums.map((sum, index) =>
    sum === 'mixed'
      ? cell('td', index, element('span.kind', 'not all are numbers'))
      : cell('td', index, sum !== null && element('span.unbroken', formatAmount(sum))),
  )
  // The head is repeated on each printed sheet, so it has the verdict.
  const verdictCell = element('th.on-sheet', mark)
  verdictCell.setAttribute('colspan', String(facts.length + columns.length))
  const table = element(
    'table',
    element('thead', element('tr', verdictCell), head),
    element('tbody', ...rows, hasSums && element('tr.sums', sumHead, ...sumCells)),
  )
  const frame = element('div.overview', table)
  // A keyboard must be able to scroll a wide table.
  frame.tabIndex = 0
  frame.setAttribute('role', 'group')
  frame.setAttribute('aria-label', 'Table of the records')

  const replacedCount = records.length - summed.length
  const hiddenCount = fields.length - columns.length
  const notes = [
    hasSums && 'A sum adds the values of its column, even if their currencies or units differ.',
    hasSums &&
      replacedCount > 0 &&
      `It leaves out ${counted(replacedCount, 'revision')} that a later one in this file replaces.`,
    !canSum && 'There are no sums, because a document is withheld or too large for the table.',
    hiddenCount > 0 && `The table leaves out ${counted(hiddenCount, 'rarer field')}.`,
  ].filter(Boolean)
  const save = element('button', 'Download as CSV')
  save.addEventListener('click', () => saveCsv(log?.collection ?? 'records', records, allColumns))
  return [
    ...(verdict === 'proven' || verdict === 'warned' ? [element('p.on-screen', save)] : []),
    frame,
    ...(notes.length > 0 ? [element('p.note', notes.join(' '))] : []),
  ]
}

/** The columns with signed facts. Those that say nothing about these records are left out. */
function factsOf(records: CheckedRecord[]): Fact[] {
  const facts: Fact[] = [
    ['Key', ({ key }) => (key === '' ? element('span.kind', 'not disclosed') : cellText(key))],
    [
      'Stored at (UTC)',
      ({ time }) => element('span.unbroken', time.slice(0, 19).replace('T', ' ')),
    ],
  ]
  if (records.some(it => it.actor !== null)) {
    facts.push(['Written by', ({ actor }) => actor !== null && visible(actor)])
  }
  if (records.some(it => it.revision !== '1')) facts.push(['Revision', it => it.revision])
  return facts
}

function repeatsKey({ values }: Column): boolean {
  return [...values].every(([record, row]) => row[2] === record.key)
}

function cellText(text: string): HTMLElement {
  return UNBROKEN.test(text) ? element('span.unbroken', visible(text)) : visible(text)
}

function heading({ label }: Column): HTMLElement {
  return label === '' ? element('span.kind', 'empty name') : visible(label)
}

function shortValue(row: Row | undefined): Child {
  if (row === undefined) return null
  const [, kind, text] = row
  if (kind === 'time') return readableTime(text)
  if (text.length <= VALUE_LENGTH_MAX) return cellText(text)
  return element('span', visible(text.slice(0, VALUE_LENGTH_MAX)), element('span.kind', '…'))
}
