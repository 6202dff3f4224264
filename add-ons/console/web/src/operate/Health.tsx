// The alerts and the health checks of the server that served the page.

import type { JSX } from 'preact'
import { useSession } from '../api/session'
import { counted, formatBytes } from '../ui/format'
import { Icon } from '../ui/Icon'
import { Badge, Card, Loaded, Notice } from '../ui/parts'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'

interface Readiness {
  status: 'ready' | 'not_ready'
  checks?: Record<string, { ok: boolean; detail: string }>
  alerts?: { alert: string; severity: 'critical' | 'warning'; detail: string }[]
}

export function Health(): JSX.Element {
  const { client } = useSession()
  const load = useLoad(
    signal => client.json<Readiness>('/health/ready', { signal, allow: [503] }),
    [client],
    { everyMs: 5000 },
  )
  return (
    <Card title="Alerts" aside={load.value && summary(load.value)}>
      <Loaded load={load}>
        {({ alerts = [], checks = {} }) => (
          <div class="card-body stack">
            {alerts.map(({ alert, severity, detail }) => (
              <Notice key={alert} tone={severity === 'critical' ? 'bad' : 'warn'}>
                <strong class="operate-name sentence">{spaced(alert)}</strong>
                <Text text={detail} lengthMax={2000} />
              </Notice>
            ))}
            <ul class="operate-checks">
              {Object.entries(checks).map(([name, { ok, detail }]) => (
                <li key={name} class={ok ? 'good' : 'bad'}>
                  <Icon name={ok ? 'check' : 'warning'} />
                  <div>
                    <strong class="operate-name sentence">
                      {spaced(name)}
                      <span class="unseen">{ok ? ' passes' : ' fails'}</span>
                    </strong>
                    <p class="muted small sentence">
                      <Text text={withUnits(detail)} lengthMax={500} />
                    </p>
                  </div>
                </li>
              ))}
            </ul>
          </div>
        )}
      </Loaded>
    </Card>
  )
}

function spaced(name: string): string {
  return name.replaceAll('_', ' ')
}

function withUnits(detail: string): string {
  return detail.replace(/^\d+ bytes/, bytes => formatBytes(Number.parseInt(bytes, 10)))
}

function summary({ status, alerts }: Readiness): JSX.Element | undefined {
  if (status !== 'ready') return <Badge tone="bad">Not ready</Badge>
  // The server leaves the details out if it does not accept the token any more.
  if (!alerts) return undefined
  if (alerts.length === 0) return <Badge tone="good">No alerts</Badge>
  const isCritical = alerts.some(it => it.severity === 'critical')
  return <Badge tone={isCritical ? 'bad' : 'warn'}>{counted(alerts.length, 'alert')}</Badge>
}
