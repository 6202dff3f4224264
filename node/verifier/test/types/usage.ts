// A typed program of a web page. The compiler must accept it, and refuse the marked lines.

import { BlockDBError, check, checkAnswer, type Checked, type Code } from '@blockdb/verifier'

interface Order {
  totalCents: number
}

export function total(receipt: Uint8Array, verifierKey: string): number | Code {
  try {
    const checked: Checked<Order> = check<Order>(receipt, { verifierKey, witnesses: 1 })
    const micros: number = checked.record.timestamp.micros
    // @ts-expect-error The document has no such field.
    checked.record.document.total
    return micros > 0 ? checked.record.document.totalCents : 0
  } catch (error) {
    if (error instanceof BlockDBError) return error.code
    throw error
  }
}

export function sum(answer: Uint8Array, verifierKey: string): string | null {
  const checked = checkAnswer<Order>(answer, { verifierKey, filter: { day: 3 }, sum: 'totalCents' })
  // @ts-expect-error A sum is exact text.
  checked.sum?.toFixed()
  return checked.records[0]?.document.totalCents === 0 ? null : checked.sum
}

// @ts-expect-error A verifier key is required.
check(new Uint8Array(), {})
