// How a collection is first shown: by which time, and with which columns.

import type { Presentation, StoredRecord } from '../../api/types'
import type { Source } from '../Source'
import { type Field, fieldsOf, flatten } from './fields'

export interface Layout extends Presentation {
  /** Fields that have one value in all of the newest records, or an id of each. */
  dull: Set<string>
}

const COLUMNS_MAX = 6

/** With fewer records, it may be chance that all values of a field are equal, or different. */
const JUDGED_RECORDS_MIN = 20

/** Usual names of the actor, the action, its object, its source and its result. The best come first. */
const ROLES = [
  'username subjectusername user actor principalemail alternateid userid caller arn email account payee',
  'eventname action eventtype operation verb methodname event eventid method',
  'eventsource requesturi objectid resource path url message msg description',
  'sourceipaddress sourceips clientip sourceip ipaddress remoteaddr ip',
  'errorcode resultstatus status result outcome code amount betrag',
].map(names => names.split(' '))

const lastName = (path: string) => path.slice(path.lastIndexOf('.') + 1)
const depth = (path: string) => path.split('.').length

/** Reads only one page, because the first records wait for it. */
export async function loadLayout(source: Source, signal: AbortSignal): Promise<Layout> {
  const [presentation, { records }] = await Promise.all([
    source.presentation(signal),
    source.page({ filter: {} }, ['-$seq'], undefined, signal),
  ])
  const documents = records.map(record => flatten(record.document))
  const common = fieldsOf(records).filter(field => field.count >= 0.9 * records.length)
  const isDull = ({ path, count }: Field) => {
    const distinct = new Set(documents.map(values => JSON.stringify(values.get(path)))).size
    const isId = distinct >= count && /(^|[._])(id|uuid|guid)$|[a-z](Id|ID)$/.test(path)
    return count >= JUDGED_RECORDS_MIN && (distinct === 1 || isId)
  }
  return {
    ...presentation,
    dull: new Set(common.filter(isDull).map(field => field.path)),
  }
}

/** Who and what, and then fields that most `records` have, in the order of their files. The time has its own column. */
export function defaultColumns(
  all: Field[],
  records: StoredRecord[],
  layout: Layout | undefined,
  time: string,
): string[] {
  const fields = all.filter(it => it.path !== time)
  const order = layout?.order ?? []
  const place = (path: string) => {
    const found = order.findIndex(name => path === name || path.startsWith(`${name}.`))
    return found < 0 ? order.length : found
  }
  const isCommon = (field: Field) => field.count * 3 >= records.length
  const rank = (field: Field) =>
    (field.path.startsWith('_') ? 100 : 0) +
    (layout?.dull.has(field.path) ? 20 : 0) +
    (isCommon(field) ? 0 : 10) +
    depth(field.path)
  // Documents store short names first, which suits a table better than the alphabet.
  const ranked = fields.toSorted(
    (a, b) => rank(a) - rank(b) || place(a.path) - place(b.path) || a.path.length - b.path.length,
  )
  const plain = (path: string) =>
    lastName(path)
      .toLowerCase()
      .replace(/[^a-z]/g, '')
  const candidates =
    all.length > COLUMNS_MAX ? ranked.filter(it => isCommon(it) && !it.path.startsWith('_')) : []
  const roles = ROLES.flatMap(names =>
    names.flatMap(name => candidates.filter(it => plain(it.path) === name)).slice(0, 1),
  )
  const paths = [...roles, ...ranked].map(it => it.path)
  const chosen = [...new Set(paths)].slice(0, COLUMNS_MAX).sort((a, b) => place(a) - place(b))
  return records.some(record => record.actor) ? ['$actor', ...chosen] : chosen
}
