// `checkAnswer`, as in `blockdb`. The verdict comes from the engine's own code, compiled to WebAssembly (`bindings/web`).

import { checkOptions, textOf } from '../../src/arguments.js'
import { invalid } from '../../src/errors.js'
import type { Assessment } from '../../src/receipt.js'
import type { Document, Record } from '../../src/record.js'
import { Timestamp } from '../../src/timestamp.js'
import { assessmentOf } from './assessment.js'
import type { CheckOptions } from './check.js'
import { filterJson } from './filter.js'
import { requireBytes, verdictOf } from './native.js'
import { type RecordFields, recordOf } from './record.js'

/** Requirements for a completeness proof. With `filter` or `key`, it must be for exactly the query that these options describe. */
export interface CheckAnswerOptions extends CheckOptions {
  /** Required filter. */
  filter?: { [field: string]: unknown }
  /** It must have all revisions of one key. */
  history?: boolean
  /** It must have totals instead of records. */
  totals?: boolean
  /** The field whose sum the totals must have. It implies `totals`. */
  sum?: string
  /** It must ignore the leaves after the one with this sequence number. */
  asOfSeq?: number
  /** The time up to which the result must be complete, as a `Date` or in RFC 3339. */
  completeUntil?: Date | string
  /** The line with the public key of a monitor that must have audited the proof's statement. It needs `audits`. */
  auditor?: string
  /** The text of this monitor's file `audits`. */
  audits?: string
}

/** A revision in a result whose document was erased. */
export interface ErasedRevision {
  key: string
  seq: number
  revision: number
  /** The position of the leaf that orders the erasure. */
  erasureSeq: number
  reason: string
}

/** The verified content of a completeness proof. Without `auditor`, its completeness is the operator's signed word. */
export interface CheckedAnswer<D extends object = Document> {
  /** Origin of the log. */
  origin: string
  /** The collection. Compare it with the requested one. */
  collection: string
  /** The filter of the query. Compare it with yours, or give yours to the check. */
  filter: Document
  form: 'records' | 'history' | 'totals'
  /** The leaves after this one were ignored. */
  asOfSeq: number | null
  /** The records, in the order of their keys or of the index's fields. Totals have none. */
  records: Record<D>[]
  /** The revisions of keys that belong to the result, but whose documents were erased. */
  erasedRevisions: ErasedRevision[]
  /** The number of `records`, or the count of totals. */
  count: number
  /** The exact sum as decimal text, if totals have one. */
  sum: string | null
  /** The field of this sum. */
  sumField: string | null
  /** The result is complete for this many leaves of the log. */
  covered: number
  /** The time of the last leaf that the statement covers. */
  time: Timestamp
  /** Size of the signed checkpoint in leaves. If it equals `covered`, the result is current for it. */
  size: number
  /** The position of the statement in the log. */
  statementSeq: number
  /** Number of erased records of the whole collection. Indexes and personal keys leave them out. */
  erased: number
  /** Number of configured witnesses that cosigned the checkpoint. Witnesses do not audit. */
  witnesses: number
  /** The name of the auditor who has signed the statement, if the check has required one. */
  auditor: string | null
  /** Position of the proof's checkpoint relative to the one in `since`. */
  since: 'same' | 'ahead' | 'behind' | null
  /** Which earlier log of this name the log replaces, and whether it continues it, in words. */
  replaces: string | null
  /** What is proven and what is not. */
  assessment: Assessment
}

/** The fields of a verdict, in the order in which `bindings/web/src/answer.rs` writes them. */
type Verdict<D> = [
  assessment: string,
  origin: string,
  collection: string,
  filter: Document,
  form: CheckedAnswer['form'],
  asOfSeq: number | null,
  count: number,
  sum: string | null,
  sumField: string | null,
  covered: number,
  micros: number | bigint,
  size: number,
  statementSeq: number,
  erased: number,
  witnesses: number,
  auditor: string | null,
  since: CheckedAnswer['since'],
  replaces: string | null,
  records: RecordFields<D>[],
  erasedRevisions: [key: string, seq: number, revision: number, erasure: number, reason: string][],
]

/**
 * Checks a completeness proof offline against a trusted key, without a database or a network. It returns its result directly. An
 * invalid proof, or one for another query, throws `integrity_violation`. `unverified` means that something is
 * missing: the last pages, a signature of a witness or of the auditor, or leaves of the checkpoint in `since`.
 *
 * ```js
 * const { records, time } = checkAnswer(answer, { verifierKey, filter: { customer: 17 } })
 * ```
 */
export function checkAnswer<D extends object = Document>(
  answer: Uint8Array,
  options: CheckAnswerOptions,
): CheckedAnswer<D> {
  requireBytes('a completeness proof', answer)
  if (options === undefined) throw invalid('checkAnswer needs options with a verifierKey')
  const question = ['filter', 'history', 'totals', 'sum', 'asOfSeq', 'auditor', 'audits']
  const ofLog = ['verifierKey', 'since', 'origin', 'key', 'witnesses', 'collection']
  checkOptions(options, ...ofLog, ...question, 'completeUntil')
  const { filter = null, sum = null } = options
  const expected = {
    ...options,
    nowMs: Date.now(),
    filter: filter === null ? null : filterJson(filter),
    sum: sum === null ? null : textOf('sum', sum),
  }
  return checked(verdictOf('check_answer', answer, expected) as Verdict<D>)
}

function checked<D extends object>([assessment, ...verdict]: Verdict<D>): CheckedAnswer<D> {
  const [origin, collection, filter, form, asOfSeq, count, sum, sumField, ...ofLog] = verdict
  const [covered, micros, size, statementSeq, erased, witnesses, auditor, ...rest] = ofLog
  const [since, replaces, records, erasedRevisions] = rest
  return {
    origin,
    collection,
    filter,
    form,
    asOfSeq,
    records: records.map(fields => recordOf(collection, fields)),
    erasedRevisions: erasedRevisions.map(([key, seq, revision, erasureSeq, reason]) => ({
      key,
      seq,
      revision,
      erasureSeq,
      reason,
    })),
    count,
    sum,
    sumField,
    covered,
    time: Timestamp.fromMicros(micros),
    size,
    statementSeq,
    erased,
    witnesses,
    auditor,
    since,
    replaces,
    assessment: assessmentOf(assessment),
  }
}
