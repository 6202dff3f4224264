// The view Operate: the state of the server. It changes nothing, and shows a part only if the token
// may read it.

import './operate.css'
import type { JSX } from 'preact'
import { may, useSession } from '../api/session'
import { Notice } from '../ui/parts'
import { AuditLog } from './AuditLog'
import { Health } from './Health'
import { Nodes } from './Nodes'
import { Retention } from './Retention'
import { Sources } from './Sources'
import { Traffic } from './Traffic'
import { Verification } from './Verification'

export function Operate(): JSX.Element {
  const { access } = useSession()
  const operates = may(access, 'operate')
  return (
    <div class="page">
      <div>
        <h1>Operate</h1>
        <p class="muted">
          The state of {access.read_only ? 'the folder' : location.host}. Nothing here changes or
          erases data.
        </p>
      </div>
      {operates ? (
        <>
          <Health />
          <Traffic />
          <Nodes />
          <Sources />
        </>
      ) : (
        <Notice>
          {access.read_only
            ? 'Alerts, rates, nodes and sources are in the console of a server.'
            : 'Alerts, rates, nodes and sources need the permission “operate”.'}
        </Notice>
      )}
      <Verification />
      <Retention />
      {may(access, 'read', '_audit') && <AuditLog />}
    </div>
  )
}
