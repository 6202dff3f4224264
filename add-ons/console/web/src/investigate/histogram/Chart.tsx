// Draws bars with uPlot. The user selects some by dragging, or with the arrow keys.

import 'uplot/dist/uPlot.min.css'
import type { JSX } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { counted, formatTime } from '../../ui/format'
import type { Bar } from './bars'

const HEIGHT = 136
const KEY_STEPS: Record<string, number> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageUp: -10,
  PageDown: 10,
  Home: -Infinity,
  End: Infinity,
}

/** The selected bars, by index: where the selection began, and where the cursor is. */
export interface Mark {
  anchor: number
  cursor: number
}

/** The marked bars as one. */
export function merged(bars: Bar[], { anchor, cursor }: Mark): Bar {
  const marked = bars.slice(Math.min(anchor, cursor), Math.max(anchor, cursor) + 1)
  const count = marked.reduce((sum, bar) => sum + bar.count, 0)
  const episode = anchor === cursor ? marked[0]?.episode : undefined
  return { start: marked[0]?.start ?? 0, end: marked.at(-1)?.end ?? 0, count, episode }
}

export function describe({ start, end, count, episode }: Bar): string {
  const minute = (time: number) => formatTime(time).slice(0, -3)
  const records = `${minute(start)} to ${minute(end)}: ${counted(count, 'record')}`
  if (!episode) return records
  const hours = counted((Date.parse(episode.to) - Date.parse(episode.from)) / 3_600_000, 'hour')
  const [seen, usual] = [episode.seen, episode.usual].map(it => it.toLocaleString('en-US'))
  const kind = episode.strong ? 'Unusual' : 'Slightly unusual'
  return `${records}. ${kind}: ${seen} in ${hours}, usually ${usual}`
}

/** Shades the whole height of unusual bars, because a bar without records has no height. The line on top is thicker for strong ones. */
function shade(plot: uPlot, bars: Bar[], style: CSSStyleDeclaration): void {
  const { ctx, bbox } = plot
  const position = (time: number) => Math.round(plot.valToPos(time / 1000, 'x', true))
  ctx.save()
  for (const { start, end, episode } of bars) {
    if (!episode) continue
    const [left, width] = [position(start), position(end) - position(start)]
    ctx.fillStyle = episode.strong ? style.stroke : style.floodColor
    ctx.globalAlpha = 0.22
    ctx.fillRect(left, bbox.top, width, bbox.height)
    ctx.globalAlpha = 1
    ctx.fillRect(left, 0, width, bbox.top * (episode.strong ? 0.9 : 0.45))
  }
  ctx.restore()
}

function tick(seconds: number): string {
  const date = new Date(seconds * 1000)
  if (seconds % 86_400 !== 0) return formatTime(date.getTime()).slice(11, 16)
  const rest =
    date.getUTCDate() === 1 && date.getUTCMonth() === 0
      ? { year: 'numeric' as const }
      : { day: 'numeric' as const }
  return date.toLocaleDateString('en-US', { timeZone: 'UTC', month: 'short', ...rest })
}

function draw(box: HTMLElement, bars: Bar[]): uPlot {
  // A canvas knows no CSS variables, so the box has the colours as ordinary properties.
  const style = getComputedStyle(box)
  const axis = {
    stroke: () => style.color,
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
  }
  const compact = new Intl.NumberFormat('en-US', { notation: 'compact' })
  const [start, end] = [bars[0]?.start ?? 0, bars.at(-1)?.end ?? 0]
  const options: uPlot.Options = {
    width: box.clientWidth,
    height: HEIGHT,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    hooks: { drawAxes: [plot => shade(plot, bars, style)] },
    tzDate: seconds => uPlot.tzDate(new Date(seconds * 1000), 'Etc/UTC'),
    scales: {
      x: { range: [start / 1000, end / 1000] },
      y: { range: (_, __, max) => [0, Math.max(max, 1)] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 76,
        grid: { show: false },
        incrs: TICKS_SECONDS,
        values: (_, ticks) => ticks.map(tick),
      },
      {
        ...axis,
        size: 44,
        space: 28,
        incrs: Array.from({ length: 12 }, (_, power) =>
          [1, 2, 5].map(it => it * 10 ** power),
        ).flat(),
        grid: { stroke: () => style.borderTopColor, width: 1 },
        values: (_, ticks) => ticks.map(count => compact.format(count)),
      },
    ],
    series: [
      {},
      {
        fill: () => style.fill,
        width: 0,
        points: { show: false },
        paths: uPlot.paths.bars?.({ size: [0.78, 64], radius: 0.15 }),
      },
    ],
  }
  // A single record next to thousands must remain visible.
  const least = Math.max(...bars.map(bar => bar.count)) / 50
  const heights = bars.map(bar => (bar.count === 0 ? null : Math.max(bar.count, least)))
  return new uPlot(options, [bars.map(bar => (bar.start + bar.end) / 2000), heights], box)
}

/** uPlot takes multiples of 30 days as months, and of 365 days as years. */
const TICKS_SECONDS = [
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map(minutes => minutes * 60),
  ...[1, 2, 3, 5, 7, 15, 30, 60, 90, 180].map(days => days * 86_400),
  ...[1, 2, 5, 10, 25, 100, 1000, 5000].map(years => years * 365 * 86_400),
]

export function Chart(props: {
  bars: Bar[]
  mark: Mark | undefined
  onMark: (mark: Mark | undefined) => void
  onSelect: (bar: Bar) => void
}): JSX.Element {
  const { bars, mark, onMark } = props
  const box = useRef<HTMLDivElement>(null)
  const [plot, setPlot] = useState<uPlot>()
  const anchor = useRef<number | undefined>(undefined)

  useLayoutEffect(() => {
    const element = box.current as HTMLElement
    const plot = draw(element, bars)
    setPlot(plot)
    const repaint = () => plot.setSize({ width: element.clientWidth, height: HEIGHT })
    const [resized, themed] = [new ResizeObserver(repaint), new MutationObserver(repaint)]
    const scheme = matchMedia('(prefers-color-scheme: dark)')
    resized.observe(element)
    themed.observe(document.documentElement, { attributeFilter: ['data-theme'] })
    scheme.addEventListener('change', repaint)
    return () => {
      resized.disconnect()
      themed.disconnect()
      scheme.removeEventListener('change', repaint)
      plot.destroy()
    }
  }, [bars])

  useLayoutEffect(() => {
    if (!plot) return
    const { start, end } = mark ? merged(bars, mark) : { start: 0, end: 0 }
    const [left, right] = mark
      ? [plot.valToPos(start / 1000, 'x'), plot.valToPos(end / 1000, 'x')]
      : [0, 0]
    plot.setSelect({ left, width: right - left, top: 0, height: plot.over.clientHeight }, false)
  }, [plot, mark])

  function markAt({ clientX }: PointerEvent): Mark {
    const time = plot
      ? plot.posToVal(clientX - plot.over.getBoundingClientRect().left, 'x') * 1000
      : 0
    const cursor = Math.max(
      bars.findLastIndex(bar => bar.start <= time),
      0,
    )
    return { anchor: anchor.current ?? cursor, cursor }
  }

  function drop(): void {
    anchor.current = undefined
    onMark(undefined)
  }

  function onKeyDown(event: KeyboardEvent): void {
    const step = KEY_STEPS[event.key]
    if (step !== undefined && !event.altKey) {
      event.preventDefault()
      const cursor = Math.min(Math.max((mark?.cursor ?? 0) + step, 0), bars.length - 1)
      onMark({ anchor: event.shiftKey ? (mark?.anchor ?? 0) : cursor, cursor })
    }
    if (event.key === 'Enter' && mark) props.onSelect(merged(bars, mark))
    if (event.key === 'Escape') drop()
  }

  // The keyboard starts at the tallest bar.
  const tallest = bars.reduce(
    (best, bar, index) => (bar.count > (bars[best]?.count ?? 0) ? index : best),
    0,
  )
  const current = mark ?? { anchor: tallest, cursor: tallest }
  return (
    <div
      ref={box}
      class="chart"
      role="slider"
      tabIndex={0}
      aria-label="Records over time. Arrow keys move, Shift extends the range, and Enter narrows to it."
      aria-valuemin={0}
      aria-valuemax={bars.length - 1}
      aria-valuenow={current.cursor}
      aria-valuetext={describe(merged(bars, current))}
      onKeyDown={onKeyDown}
      onFocus={() => anchor.current === undefined && onMark(current)}
      onBlur={drop}
      onPointerDown={event => {
        if (event.button !== 0) return
        event.currentTarget.setPointerCapture(event.pointerId)
        anchor.current = markAt(event).cursor
        onMark(markAt(event))
      }}
      onPointerMove={event => onMark(markAt(event))}
      onPointerUp={event => {
        if (anchor.current !== undefined) props.onSelect(merged(bars, markAt(event)))
        drop()
      }}
      onPointerLeave={drop}
      onPointerCancel={drop}
    />
  )
}
