// Line icons on a grid of 16 by 16. They are decoration, so their control needs its own name.

import type { JSX } from 'preact'

const PATHS = {
  search: 'M7 12A5 5 0 1 0 7 2a5 5 0 0 0 0 10Zm3.6-1.4L14 14',
  shield:
    'M8 1.8 2.8 3.6v4c0 3 2 5.4 5.2 6.6 3.2-1.2 5.2-3.6 5.2-6.6v-4L8 1.8ZM5.8 8l1.6 1.6 2.8-3',
  pulse: 'M1.5 8.5h3l2-5.5 3 10 2-4.5h3',
  check: 'm3 8.5 3.2 3.2L13 4.5',
  warning: 'M8 2 1.5 13.5h13L8 2Zm0 4.5v3m0 2v.01',
  info: 'M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12Zm0-6.5V11m0-6v.01',
  close: 'm4 4 8 8m0-8-8 8',
  plus: 'M8 3.5v9M3.5 8h9',
  minus: 'M3.5 8h9',
  right: 'm6 4 4 4-4 4',
  down: 'M8 3v10m-4-4 4 4 4-4',
  up: 'M8 13V3M4 7l4-4 4 4',
  download: 'M8 2v8M4.8 7 8 10.2 11.2 7M2.5 11.5v2h11v-2',
  copy: 'M5.5 5.5h8v8h-8v-8Zm5-3h-8v8',
  clock: 'M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12Zm0-9v3l2 1.5',
  columns: 'M2 3h12v10H2V3Zm4 0v10m4-10v10',
  theme: 'M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12ZM8 2v12m0-9.5h4.5M8 7h6M8 9.5h5.5M8 12h4',
  leave: 'M6.5 2.5h-4v11h4M6.5 8H14m-3-3 3 3-3 3',
} as const

export type IconName = keyof typeof PATHS

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}

export function Logo(): JSX.Element {
  return (
    <svg class="logo" viewBox="0 0 16 16" aria-hidden="true">
      <rect x="5" y="1" width="6" height="6" rx="1.5" />
      <rect x="1" y="9" width="6" height="6" rx="1.5" opacity="0.55" />
      <rect x="9" y="9" width="6" height="6" rx="1.5" opacity="0.55" />
    </svg>
  )
}
