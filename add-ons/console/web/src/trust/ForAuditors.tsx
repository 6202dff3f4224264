// Offers the files with which an auditor checks the server on their own machine.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { may, useSession } from '../api/session'
import { Checker } from '../ui/Checker'
import { Icon } from '../ui/Icon'
import { Card, Failure } from '../ui/parts'
import { save } from '../ui/save'
import { useLoad } from '../ui/useLoad'

const FILES = [
  { label: 'Save verifier key', name: 'verifier.key', path: '/v1/verifier-key' },
  { label: 'Save auditor’s file', name: 'auditor.key', path: '/v1/auditor-file' },
]

export function ForAuditors(): JSX.Element | null {
  const { client, access } = useSession()
  const [wish, setWish] = useState<(typeof FILES)[number]>()
  const saved = useLoad(
    wish &&
      (async signal =>
        save(wish.name, await client.blob(wish.path, { accept: 'text/plain', signal }))),
    [wish],
  )
  if (!access.collections.some(it => may(access, 'prove', it.name))) return null
  const buttons = (
    <div class="trust-auditor">
      {FILES.map(file => (
        <button
          key={file.name}
          type="button"
          class="button small"
          onClick={() => setWish({ ...file })}
        >
          <Icon name="download" />
          {file.label}
        </button>
      ))}
    </div>
  )
  return (
    <Card title="Check it yourself" aside={buttons}>
      <div class="card-body stack">
        {saved.error && <Failure error={saved.error} />}
        <p>
          Evidence and receipts need the verifier key. The auditor’s file also has today’s
          checkpoints, so a later rewrite of this history is detected.{' '}
          <code>blockdb auditor init</code> makes a folder from either file, in which{' '}
          <code>blockdb verify</code> remembers what it has seen. Compare the key with one that you
          got another way.
        </p>
        <p class="muted">
          <Checker />
        </p>
      </div>
    </Card>
  )
}
