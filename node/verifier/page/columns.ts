// Arranges the fields of checked records in columns, for the table and for the CSV file.

import type { CheckedRecord, Row } from './report.js'

export interface Column {
  /** The path of the field. A dot in a name has a backslash, so no two columns have the same label. */
  label: string
  values: Map<CheckedRecord, Row>
}

/** A column for each field of any record. The most frequent ones come first. */
export function columnsOf(records: CheckedRecord[]): Column[] {
  const columns = new Map<string, Column>()
  for (const record of records) {
    for (const row of Array.isArray(record.content) ? record.content : []) {
      const label = labelOf(row)
      const column = columns.get(label) ?? { label, values: new Map() }
      columns.set(label, column)
      column.values.set(record, row)
    }
  }
  return [...columns.values()].sort((a, b) => b.values.size - a.values.size)
}

export function labelOf([path]: Row): string {
  const steps = path.map(step =>
    typeof step === 'number' ? `[${step}]` : `.${step.replace(/[.[\\$]/g, '\\$&')}`,
  )
  return steps.join('').slice(1)
}
