// Period files: every revision and erasure of a period, with the proof that none is missing.

import { types } from 'node:util'
import { checkOptions, optionalTextOf, textOf } from './arguments.js'
import { readInfo } from './info.js'
import type { Answer, Line, Mode, Waiting } from './line.js'
import { root } from './native.js'
import type { Reader } from './reader.js'
import type { Assessment } from './receipt.js'
import type { Timestamp } from './timestamp.js'
import type { Argument } from './writer.js'

/** A period of commit times and its reader. The same options make a file and require it. */
export interface PeriodOptions {
  /** Its first moment: a time, or a day such as `2026-03-01`. */
  since?: Date | string
  /** Its last moment. A day counts to its end. */
  until?: Date | string
  /** The time zone in which days begin, such as `Europe/Zurich`. The default is UTC. */
  timeZone?: string
  /** The reader's keys, or the name of their file. A check needs them. A new file satisfies their witnesses and checkpoints. */
  verifierKey?: string
}

/** Requirements for a period file. */
export interface CheckPeriodOptions extends PeriodOptions {
  /** The required collection. */
  collection?: string
  /** A file that gets the proven records: JSON lines, or CSV or Parquet by its name. */
  export?: string
}

/** What a period file contains. */
export interface PeriodReport {
  /** The collection. */
  collection: string
  /** The number of revisions with a document. */
  records: number
  /** The number of erased ones. */
  erased: number
  /** The file is complete up to this time. */
  time: Timestamp
  /** What limits the file, such as an erasure or an early end. */
  warnings: string[]
  /** The verdict of a check. A file that was only made has none. */
  assessment: Assessment | null
}

function timeOf(name: string, time: unknown): string | undefined {
  return optionalTextOf(name, types.isDate(time) ? time.toISOString() : time)
}

/** @internal */
export function periodArguments(
  path: string,
  options: PeriodOptions,
  ...more: string[]
): Argument[] {
  checkOptions(options, 'since', 'until', 'timeZone', 'verifierKey', ...more)
  return [
    textOf('path', path),
    timeOf('since', options.since),
    timeOf('until', options.until),
    optionalTextOf('timeZone', options.timeZone),
    optionalTextOf('verifierKey', options.verifierKey),
  ]
}

/** @internal */
export function readPeriod(answer: Reader): PeriodReport {
  const report = readInfo<PeriodReport>(answer)
  for (const warning of report.warnings) process.emitWarning(warning, 'ProofWarning')
  return report
}

/** @internal */
export function checkPeriodOn<M extends Mode>(
  line: Line<M>,
  path: string,
  options: CheckPeriodOptions & Waiting,
): Answer<M, PeriodReport> {
  const args = () => [
    ...periodArguments(path, options, 'collection', 'export'),
    optionalTextOf('collection', options.collection),
    optionalTextOf('export', options.export),
  ]
  return line.ask({ handle: root, operation: 'check_period', with: args, options }, readPeriod)
}
