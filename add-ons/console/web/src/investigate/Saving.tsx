// Saves all records of the answer, as an export or as evidence.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { counted } from '../ui/format'
import { Icon } from '../ui/Icon'
import { Menu } from '../ui/Menu'
import { Failure, Notice } from '../ui/parts'
import { save } from '../ui/save'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'
import { Meaning, PeriodMeaning, ReadersFile, type Saved, saveEvidence } from './Evidence'
import { countRevisions, OldRevisions } from './OldRevisions'
import type { Inquiry } from './useAnswer'

type Format = 'csv' | 'jsonl' | 'evidence'

const EXPORTS = [
  ['csv', 'CSV', 'For spreadsheets'],
  ['jsonl', 'JSON Lines', 'For programs, with exact types'],
] as const

export function useSaving(
  inquiry: Inquiry,
  count: number | undefined,
): { buttons: JSX.Element; absence: JSX.Element | false; outcome: JSX.Element | false } {
  const { source, answer, subject, work } = inquiry
  const [wish, setWish] = useState<{
    format: Format
    subject: string
    readersFile?: File | undefined
  }>()
  // Returning to an earlier question must not save its file again.
  if (wish && (wish.subject !== subject || !answer)) setWish(undefined)
  const format = wish?.subject === subject ? wish.format : undefined
  const saved = useLoad(
    answer &&
      format &&
      (async (signal): Promise<Saved> => {
        if (format === 'evidence') return saveEvidence(source, answer, wish?.readersFile, signal)
        const name = `${source.name}.${format}`
        // An export is always in the order of storing.
        const { columns } = inquiry.question
        const time = answer.collection.settings.time_field ? ['$event_time'] : []
        const fields =
          format === 'csv' && columns.length > 0
            ? [...time, '$key', '$time', ...columns]
            : undefined
        const body = { ...answer.selection, fields, time_zone: inquiry.question.zone }
        const call = { body, accept: '*/*', signal }
        const route = format === 'csv' ? 'export.csv' : 'export'
        save(name, await source.client.blob(source.path(route), call))
        return { name }
      }),
    [wish],
    { work },
  )
  const revisions = useLoad(
    answer && format && (signal => countRevisions(source, answer, signal)),
    [wish],
    { work },
  )
  const start = (format: Format) => setWish({ format, subject })

  const evidenceButton = (label: string) =>
    source.may('prove') && (
      <button type="button" class="button small primary" onClick={() => start('evidence')}>
        <Icon name="shield" />
        {label}
      </button>
    )

  const buttons = (
    <>
      <Menu
        class="small"
        label={
          <>
            <Icon name="download" />
            Export
          </>
        }
      >
        {close => (
          <div class="choices">
            <p class="muted small">
              Saves all{' '}
              {count === undefined ? 'matching records' : counted(count, 'matching record')}.
            </p>
            {EXPORTS.map(([format, name, purpose]) => (
              <button
                key={format}
                type="button"
                onClick={() => {
                  close()
                  start(format)
                }}
              >
                <b>{name}</b>
                <span class="muted small">{purpose}</span>
              </button>
            ))}
          </div>
        )}
      </Menu>
      {evidenceButton('Save evidence')}
    </>
  )
  const outcome = format !== undefined && (
    <div class="saved" role="status">
      {saved.error && <Failure error={saved.error} retry={saved.reload} />}
      {revisions.error && <Failure error={revisions.error} retry={revisions.reload} />}
      {saved.isLoading && <Notice>The server is writing the file.</Notice>}
      {saved.value && (
        <Notice tone={saved.value.proof?.lack || revisions.value ? 'warn' : 'neutral'}>
          <p>
            Saved as{' '}
            <b>
              <Text text={saved.value.name} />
            </b>
            .
          </p>
          {revisions.value && <OldRevisions counts={revisions.value} question={inquiry.question} />}
          {saved.value.proof && <Meaning proof={saved.value.proof} />}
          {saved.value.command && <PeriodMeaning command={saved.value.command} />}
          {format === 'evidence' && (
            <ReadersFile
              file={wish?.readersFile}
              choose={readersFile => setWish({ format, subject, readersFile })}
            />
          )}
        </Notice>
      )}
    </div>
  )
  return { buttons, absence: evidenceButton('Prove that none exists'), outcome }
}
