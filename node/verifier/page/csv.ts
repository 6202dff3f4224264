// Saves proven records as CSV. No cell is a formula for a spreadsheet.

import { type Column, labelOf } from './columns.js'
import type { CheckedRecord, Row } from './report.js'

/** Rarer fields share one last column, because records with different fields would otherwise give a huge table. */
const COLUMNS_MAX = 500
const FORMULA = /^\s*[=+\-@＝＋－＠]|^\p{Cc}/u
const NEGATIVE_AMOUNT = /^-\d+(\.\d+)?$/
/** Without this mark, Excel does not read the file as UTF-8. */
const BYTE_ORDER_MARK = '\ufeff'

export function saveCsv(name: string, records: CheckedRecord[], columns: Column[]): void {
  const file = new Blob([BYTE_ORDER_MARK, toCsv(records, columns)], { type: 'text/csv' })
  const link = document.createElement('a')
  link.href = URL.createObjectURL(file)
  link.download = `${name}.csv`
  link.click()
}

function toCsv(records: CheckedRecord[], allColumns: Column[]): string {
  const columns = allColumns.slice(0, COLUMNS_MAX)
  const labels = new Set(columns.map(column => column.label))
  const others = records.map(record => otherFields(record, labels))
  const hasOthers = others.some(Boolean)
  const head = ['$key', '$seq', '$revision', '$time', '$actor', ...labels]
  const lines = records.map((record, index) => [
    ...[record.key, record.seq, record.revision, record.time, record.actor ?? ''].map(textCell),
    ...columns.map(column => valueCell(column.values.get(record))),
    ...(hasOthers ? [textCell(others[index] ?? '')] : []),
  ])
  const heads = [...head, ...(hasOthers ? ['$other_fields'] : [])].map(textCell)
  return [heads, ...lines].map(cells => `${cells.join(',')}\r\n`).join('')
}

/** The fields that have no column, as JSON. This is the whole of a large document. */
function otherFields({ content }: CheckedRecord, labels: Set<string>): string {
  if (!Array.isArray(content)) return content ?? ''
  const rows = content.filter(row => !labels.has(labelOf(row)))
  const fields = Object.fromEntries(rows.map(row => [labelOf(row), row[2]]))
  return rows.length > 0 ? JSON.stringify(fields) : ''
}

function valueCell(row: Row | undefined): string {
  if (row === undefined) return ''
  const [, kind, text] = row
  if (kind !== 'literal') return textCell(text)
  return text === 'null' ? '' : text
}

function textCell(text: string): string {
  const guarded = FORMULA.test(text) && !NEGATIVE_AMOUNT.test(text) ? `'${text}` : text
  return /[",;\t\r\n]/.test(guarded) ? `"${guarded.replaceAll('"', '""')}"` : guarded
}
