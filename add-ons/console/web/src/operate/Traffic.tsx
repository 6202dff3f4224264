// Rates and latencies of the last minutes. The server keeps no history, so this view collects it.

import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import { useSession } from '../api/session'
import { formatCount } from '../ui/format'
import { Card, Loaded } from '../ui/parts'
import { useLoad } from '../ui/useLoad'
import { latency, parseMetrics, type Reading, rate } from './metrics'

const INTERVAL_MS = 2000
const READINGS_MAX = 60

export function Traffic(): JSX.Element {
  const { client } = useSession()
  const readings = useRef<Reading[]>([])
  const read = async (signal: AbortSignal) => {
    const text = await client.text('/metrics', { signal, accept: '*/*' })
    readings.current = [...readings.current, parseMetrics(text, performance.now())]
    readings.current = readings.current.slice(-READINGS_MAX)
    return readings.current
  }
  const load = useLoad(read, [client], { everyMs: INTERVAL_MS })
  return (
    <Card title="Requests" aside={<span class="muted small">Last two minutes on this server</span>}>
      <Loaded load={load}>
        {readings => (
          <div class="operate-rates">
            <Rate title="Reads" readings={readings} count={it => it.read.requests}>
              {latencies(readings, 'read')}
            </Rate>
            <Rate title="Writes" readings={readings} count={it => it.write.requests}>
              {latencies(readings, 'write')}
            </Rate>
            <Rate title="Failed or overloaded" readings={readings} count={it => it.failed}>
              {`${formatCount(readings.at(-1)?.failed ?? 0)} since the start`}
            </Rate>
          </div>
        )}
      </Loaded>
    </Card>
  )
}

function latencies(readings: Reading[], kind: 'read' | 'write'): string {
  const [first, last] = [readings[0], readings.at(-1)]
  if (!first || !last || first === last) return 'Measuring…'
  const [half, most] = [0.5, 0.99].map(share => latency(first[kind], last[kind], share))
  if (half === undefined || most === undefined) return 'None in this time'
  return `Half ${within(half)} · 99 % ${within(most)}`
}

function within(seconds: number): string {
  if (!Number.isFinite(seconds)) return 'beyond the scale'
  const [number, unit] = seconds < 1 ? [seconds * 1000, 'ms'] : [seconds, 's']
  return `within ${Number(number.toPrecision(2))} ${unit}`
}

function Rate(props: {
  title: string
  readings: Reading[]
  count: (reading: Reading) => number
  children: string
}): JSX.Element {
  const { readings, count } = props
  const rates = readings.slice(1).map((now, index) => rate(readings[index] ?? now, now, count))
  const now = rates.at(-1)
  return (
    <div class="operate-rate">
      <h3>{props.title}</h3>
      <p>
        <strong>
          {now === undefined ? '–' : formatCount(Number(now.toFixed(now < 10 ? 1 : 0)))}
        </strong>{' '}
        <span class="muted">per second</span>
      </p>
      <Sparkline rates={rates} />
      <p class="muted small">{props.children}</p>
    </div>
  )
}

/** One bar for each rate, the newest at the right. The text next to it has the figures. */
function Sparkline({ rates }: { rates: number[] }): JSX.Element {
  const [top, first] = [Math.max(...rates, 1), READINGS_MAX - rates.length]
  const bars = rates.map((rate, index) => `M${first + index - 0.35} 1v${-rate / top}h.7V1z`)
  return (
    <svg viewBox={`0 0 ${READINGS_MAX} 1`} preserveAspectRatio="none" aria-hidden="true">
      <path d={bars.join('')} />
    </svg>
  )
}
