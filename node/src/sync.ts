// `blockdb/sync`: the same API without promises, for scripts, tests and worker threads. It supports only embedded
// databases, because waiting for a server would block the event loop.

import { Database as AnyDatabase } from './database.js'
import { Collection as AnyCollection } from './collection.js'
import { line } from './direct.js'
import type { RepairReport, RestoreReport, VerifiedBackup } from './info.js'
import {
  type OpenOptions,
  openOn,
  repairOn,
  type RestoreOptions,
  restoreOn,
  verifyBackupOn,
} from './module.js'
import { checkPeriodOn, type CheckPeriodOptions, type PeriodReport } from './periods.js'
import type { Document } from './records.js'
import { Transaction as AnyTransaction } from './transaction.js'

export type Database = AnyDatabase<'sync'>
export type Collection<D extends object = Document, I = D> = AnyCollection<D, 'sync', I>
export type Transaction = AnyTransaction<'sync'>
export const Database = AnyDatabase
export const Collection = AnyCollection
export const Transaction = AnyTransaction
export * from './public.js'
export { DirectChanges as Changes, DirectFeed as Feed, DirectResults as Results } from './direct.js'

/**
 * Opens the database in a folder. By default, a missing database is created. The path `:memory:` opens a new database in
 * memory, for tests.
 */
export function open(path: string, options: OpenOptions = {}): Database {
  return openOn(line, path, options)
}

/**
 * Creates a database in a new folder from a backup: a folder, or `s3://bucket/prefix`. The variables of AWS in the
 * environment say how to reach a bucket.
 *
 * If records in the backup are damaged, it creates the database with all that is intact. Then it fails with `corrupt`,
 * and the error lists what is missing.
 */
export function restore(
  backup: string,
  folder: string,
  options: RestoreOptions = {},
): RestoreReport {
  return restoreOn(line, backup, folder, options)
}

/**
 * Lists the states of a backup in a folder or in `s3://bucket/prefix`, and checks its data. An encrypted backup needs its
 * master key in `BLOCKDB_MASTER_KEY`.
 *
 * Damage is returned in `faults`. It is also marked in the backup, so that the next backup repairs it.
 */
export function verifyBackup(backup: string): VerifiedBackup {
  return verifyBackupOn(line, backup, {})
}

/**
 * Checks a file of `provePeriod` offline. It can have any size. A file of another period or collection, or one that ends too
 * early, gives `unverified`, and a changed one `integrity_violation`.
 */
export function checkPeriod(path: string, options: CheckPeriodOptions = {}): PeriodReport {
  return checkPeriodOn(line, path, options)
}

/** Rebuilds tables, indexes and tiles from the ledger, which is not changed. The database must be closed. */
export function repair(path: string, options: { collection?: string } = {}): RepairReport {
  return repairOn(line, path, options)
}
