// Shows checked records.

import { type Child, element, escapedJson, readableTime, terms, visible } from './elements.js'
import type { Change, CheckedRecord, Report, Row, Verdict } from './report.js'
import { recordTable } from './table.js'

const MARKS: { [verdict in Verdict]?: [tag: string, mark: string] } = {
  proven: ['good', 'Proven'],
  warned: ['open', 'See the warning'],
}

/** Up to this many records are shown in full at once. Of more, the table is shown first. */
const OPEN_RECORDS_MAX = 5

export function recordList(report: Report): HTMLElement {
  const { verdict, records } = report
  const [tag, mark] = MARKS[verdict] ?? ['open', 'Not proven']
  if (records.length === 1) {
    return element('section.records', element('h2', 'Record'), ...cards(records, tag, mark))
  }
  const details = element('details', element('summary.on-screen', 'Each record in full'))
  const open = () => {
    if (!details.querySelector('article')) details.append(...cards(records, tag, mark))
    details.setAttribute('open', '')
  }
  // Only the cards show what a change of a followed table has changed.
  if (records.length <= OPEN_RECORDS_MAX || records.some(it => it.change !== undefined)) open()
  else details.addEventListener('toggle', open, { once: true })
  // A printout has the cards instead of the table, because they fit a sheet with any number of fields.
  window.onbeforeprint = open
  const heading = element('h2', 'Records ', element(`span.tag.${tag}`, mark))
  return element('section.records', heading, ...recordTable(report), details)
}

/** Each record is marked, so that a single printed sheet shows the verdict too. */
function cards(records: CheckedRecord[], tag: string, mark: string): HTMLElement[] {
  return records.map((record, index) => {
    const number = records.length > 1 && element('span.number', `${index + 1}`)
    const key = record.key === '' ? element('i', 'Name not disclosed') : visible(record.key)
    const header = element('header', element('h3', number, key), element(`span.tag.${tag}`, mark))
    const changed = record.change !== undefined && changes(record.change)
    return element('article', header, facts(record), changed, content(record))
  })
}

function facts(record: CheckedRecord): HTMLElement {
  const witnesses = record.witnesses.map(([name, time]) =>
    element('div', visible(name), time !== null && `, ${readableTime(time)}`),
  )
  return terms(
    'about',
    ['Committed at', record.change !== undefined && readableTime(record.change.committed)],
    ['Stored at', readableTime(record.time)],
    ['Written by', record.actor !== null && visible(record.actor)],
    ['Revision', record.revision],
    ['Position', record.seq],
    ['Transaction', record.transaction],
    ['Witnessed by', witnesses.length > 0 && element('div', ...witnesses)],
  )
}

function changes({ author, columns, unknown }: Change): HTMLElement {
  if (columns === null) {
    return element(
      'p.note',
      'The file lacks the previous revision, so the earlier values are unknown.',
    )
  }
  if (columns.length + unknown.length === 0) return element('p.note', 'No column has changed.')
  const value = (json: string | null) =>
    json === null ? element('span.kind', 'none') : element('code.literal', visible(json))
  const user = () => (author === null ? element('span.kind', 'not named') : visible(author))
  const rows = columns.map(([name, before, after, cause]) => {
    const by =
      cause === 'transaction'
        ? user()
        : element('span.kind', cause === 'migration' ? 'a migration' : 'unknown')
    const cells = [named(name), value(before), value(after), by]
    return element('tr', ...cells.map(cell => element('td', cell)))
  })
  for (const name of unknown) {
    const note = element(
      'td',
      element('span.kind', 'It is unknown whether this value has changed.'),
    )
    note.setAttribute('colspan', '3')
    rows.push(element('tr', element('td', named(name)), note))
  }
  const heads = ['Changed column', 'Before', 'After', 'By'].map(text => element('th', text))
  return element(
    'table.changes',
    element('thead', element('tr', ...heads)),
    element('tbody', ...rows),
  )
}

function content({ content }: CheckedRecord): HTMLElement {
  if (content === null) {
    return element('p.note', 'The content was erased or withheld. Only the facts above are signed.')
  }
  if (typeof content === 'string') return element('pre', escapedJson(content))
  if (content.length === 0) return element('p.note', 'The record has no fields.')
  return element('table.content', element('tbody', ...content.map(row)))
}

function row([path, kind, text]: Row): HTMLElement {
  const steps = path.map(step =>
    typeof step === 'number'
      ? element('span.step.item', `${step}`)
      : element('span.step', named(step)),
  )
  const name = element('th', ...steps)
  name.setAttribute('scope', 'row')
  const value: Record<typeof kind, () => Child[]> = {
    text: () => [text === '' ? element('span.kind', 'empty text') : visible(text, true)],
    literal: () => [element('code.literal', text)],
    time: () => [element('code.literal', readableTime(text))],
    bytes: () => [element('span.kind', 'bytes in base64'), ' ', element('code.literal', text)],
  }
  return element('tr', name, element('td', ...value[kind]()))
}

function named(name: string): HTMLElement {
  return name === '' ? element('span.kind', 'empty name') : visible(name)
}
