// Shows checked records as one table on the screen.

import { type Column, columnsOf } from './columns.js'
import { saveCsv } from './csv.js'
import { type Child, counted, element, readableTime, visible } from './elements.js'
import type { CheckedRecord, Report, Row } from './report.js'

/** Many records with different fields would otherwise give a table that blocks the browser. */
const CELLS_MAX = 100_000
const VALUE_LENGTH_MAX = 80
const AMOUNT = /^-?\d+(\.\d+)?$/

type Fact = [head: string, value: (record: CheckedRecord) => Child]

/** The table, with its button and its note. */
export function recordTable({ verdict, records, log }: Report): HTMLElement[] {
  const allColumns = columnsOf(records)
  const fields = allColumns.filter(column => !repeatsKey(column))
  const columns = fields.slice(0, CELLS_MAX / records.length)
  const facts = factsOf(records)
  const areAmounts = columns.map(it => [...it.values.values()].every(row => AMOUNT.test(row[2])))
  const cell = (tag: string, index: number, ...children: Child[]) =>
    element(areAmounts[index] ? `${tag}.amount` : tag, ...children)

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
  const table = element('table', element('thead', head), element('tbody', ...rows))
  const frame = element('div.overview.on-screen', table)
  // A keyboard must be able to scroll a wide table.
  frame.tabIndex = 0
  frame.setAttribute('role', 'group')
  frame.setAttribute('aria-label', 'Table of the records')

  const hiddenCount = fields.length - columns.length
  const note = `The table leaves out ${counted(hiddenCount, 'field')}. Open the records below to see all.`
  const save = element('button', 'Download as CSV')
  save.addEventListener('click', () => saveCsv(log?.collection ?? 'records', records, allColumns))
  return [
    ...(verdict === 'proven' || verdict === 'warned' ? [element('p.on-screen', save)] : []),
    frame,
    ...(hiddenCount > 0 ? [element('p.note.on-screen', note)] : []),
  ]
}

/** The columns with signed facts. Those that say nothing about these records are left out. */
function factsOf(records: CheckedRecord[]): Fact[] {
  const facts: Fact[] = [
    ['Key', ({ key }) => (key === '' ? element('span.kind', 'not disclosed') : visible(key))],
    ['Stored at (UTC)', ({ time }) => time.slice(0, 19).replace('T', ' ')],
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

function heading({ label }: Column): HTMLElement {
  return label === '' ? element('span.kind', 'empty name') : visible(label)
}

function shortValue(row: Row | undefined): Child {
  if (row === undefined) return null
  const [, kind, text] = row
  if (kind === 'time') return readableTime(text)
  if (text.length <= VALUE_LENGTH_MAX) return visible(text)
  return element('span', visible(text.slice(0, VALUE_LENGTH_MAX)), element('span.kind', '…'))
}
