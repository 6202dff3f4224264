// The bar at the top: the views, the theme and the user.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { useSession } from '../api/session'
import { link, type View } from '../ui/address'
import { Icon, type IconName, Logo } from '../ui/Icon'
import { Badge } from '../ui/parts'
import { Text } from '../ui/Text'
import { storedTheme } from './storage'

export interface Tab {
  view: View
  name: string
  icon: IconName
}

const prefersDark = () => matchMedia('(prefers-color-scheme: dark)').matches

/** Applies the user's choice. Without one, the theme follows the system. */
export function applyTheme(): void {
  document.documentElement.dataset.theme = storedTheme.get() ?? 'system'
}

function switchTheme(): void {
  const system = prefersDark() ? 'dark' : 'light'
  const next = (storedTheme.get() ?? system) === 'dark' ? 'light' : 'dark'
  storedTheme.set(next === system ? undefined : next)
  applyTheme()
}

export function Header(props: { tabs: Tab[]; current?: View; leave: () => void }): JSX.Element {
  const { access } = useSession()
  // A tab returns to its last address, so that a look at another view does not lose the question.
  const [last] = useState(new Map<View, string>())
  if (props.current && location.hash.startsWith(link(props.current))) {
    last.set(props.current, location.hash)
  }
  const theme = 'Switch between light and dark'
  return (
    <header class="header">
      <button
        type="button"
        class="button skip"
        onClick={() => document.querySelector('main')?.focus()}
      >
        Skip to the content
      </button>
      <span class="brand">
        <Logo />
        BlockDB
      </span>
      <nav aria-label="Views">
        {props.tabs.map(({ view, name, icon }) => (
          <a
            key={view}
            href={last.get(view) ?? link(view)}
            aria-current={view === props.current ? 'page' : undefined}
          >
            <Icon name={icon} />
            {name}
          </a>
        ))}
      </nav>
      <div class="account">
        {access.read_only && <Badge>Read-only</Badge>}
        {access.name && (
          <span class="account-name muted">
            <Text text={access.name} />
          </span>
        )}
        <button
          type="button"
          class="button quiet"
          aria-label={theme}
          title={theme}
          onClick={switchTheme}
        >
          <Icon name="theme" />
        </button>
        {access.authenticates && (
          <button
            type="button"
            class="button quiet"
            aria-label="Sign out"
            title="Sign out"
            onClick={props.leave}
          >
            <Icon name="leave" />
          </button>
        )}
      </div>
    </header>
  )
}
