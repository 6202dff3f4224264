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
import type { Inquiry } from './useAnswer'

type Format = 'csv' | 'jsonl' | 'evidence'

const EXPORTS = [
  ['csv', 'CSV', 'For spreadsheets'],
  ['jsonl', 'JSON Lines', 'For programs, with exact types'],
] as const

export function useSaving(
  inquiry: Inquiry,
  count: number | undefined,
): { buttons: JSX.Element | false; outcome: JSX.Element | false } {
  const { source, answer, subject, work } = inquiry
  const [wish, setWish] = useState<{ format: Format; subject: string }>()
  // Returning to an earlier question must not save its file again.
  if (wish && (wish.subject !== subject || !answer)) setWish(undefined)
  const format = wish?.subject === subject ? wish.format : undefined
  const saved = useLoad(
    answer &&
      format &&
      (async signal => {
        const isEvidence = format === 'evidence'
        const data = await source.client.blob(source.path(isEvidence ? 'evidence' : 'export'), {
          // An export is always in the order of storing.
          body: { ...answer.selection, sort: isEvidence ? answer.sort : undefined },
          query: isEvidence ? {} : { format },
          accept: '*/*',
          signal,
        })
        const name = isEvidence ? `${source.name}-evidence.html` : `${source.name}.${format}`
        save(name, data)
        return name
      }),
    [wish],
    { work },
  )
  const start = (format: Format) => setWish({ format, subject })

  const buttons = source.may('read') && (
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
      {source.may('prove') && (
        <button type="button" class="button small primary" onClick={() => start('evidence')}>
          <Icon name="shield" />
          Save evidence
        </button>
      )}
    </>
  )
  const outcome = format !== undefined && (
    <div class="saved" role="status">
      {saved.error && <Failure error={saved.error} retry={saved.reload} />}
      {saved.isLoading && <Notice>The server is writing the file.</Notice>}
      {saved.value && (
        <Notice>
          Saved as{' '}
          <b>
            <Text text={saved.value} />
          </b>
          .{' '}
          {format === 'evidence' && (
            <>
              It opens offline and checks itself. Its reader also needs the verifier key, from a
              source that they trust.{' '}
              <a href="/console/checker.html" target="_blank" rel="noreferrer">
                Open the checker
              </a>
            </>
          )}
        </Notice>
      )}
    </div>
  )
  return { buttons, outcome }
}
