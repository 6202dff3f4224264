// Adds up the amounts in a column exactly. Amounts are numbers, or decimal text such as "12.50".

import type { Column } from './columns.js'
import type { CheckedRecord, Row } from './report.js'

/** An integer with leading zeros is an identifier. The limits keep a forged value from blocking the page. */
const DECIMAL_TEXT = /^(-?(?:0|[1-9]\d{0,59}))(?:\.(\d{1,60}))?$/
const NUMBER = /^(-?\d+)(?:\.(\d+))?(?:e([+-]?\d{1,3}))?$/

/** The value `digits` × 10 to the power of −`decimals`. */
interface Amount {
  digits: bigint
  decimals: number
}

/** The newest revision of each key. A sum of all revisions would count a corrected amount twice. */
export function newestRevisions(records: CheckedRecord[]): CheckedRecord[] {
  const newest = new Map<string | CheckedRecord, CheckedRecord>()
  for (const record of records) {
    // A key that is not disclosed is empty.
    const key = record.key || record
    const other = newest.get(key)
    if (!other || BigInt(other.seq) < BigInt(record.seq)) newest.set(key, record)
  }
  return [...newest.values()]
}

/** The sum over `records`. It is `mixed` if some values are not amounts, and null if most are not. */
export function sumOf(column: Column, records: CheckedRecord[]): Amount | 'mixed' | null {
  const rows = records.flatMap(record => {
    const row = column.values.get(record)
    return row && !(row[1] === 'literal' && row[2] === 'null') ? [row] : []
  })
  const amounts = rows.flatMap(row => amountOf(row) ?? [])
  if (amounts.length === 0 || amounts.length < rows.length / 2) return null
  if (amounts.length < rows.length) return 'mixed'
  const decimals = Math.max(0, ...amounts.map(it => it.decimals))
  const scaled = amounts.map(it => it.digits * 10n ** BigInt(decimals - it.decimals))
  return { digits: scaled.reduce((sum, it) => sum + it), decimals }
}

export function formatAmount({ digits, decimals }: Amount): string {
  const text = (digits < 0n ? -digits : digits).toString().padStart(decimals + 1, '0')
  const point = text.length - decimals
  const fraction = decimals > 0 ? `.${text.slice(point)}` : ''
  return `${digits < 0n ? '-' : ''}${text.slice(0, point)}${fraction}`
}

function amountOf([, kind, text]: Row): Amount | null {
  const pattern = kind === 'text' ? DECIMAL_TEXT : kind === 'literal' ? NUMBER : null
  const [, whole, fraction = '', exponent = '0'] = pattern?.exec(text) ?? []
  if (whole === undefined) return null
  return { digits: BigInt(whole + fraction), decimals: fraction.length - Number(exponent) }
}
