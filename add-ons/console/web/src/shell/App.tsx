// The whole page: the sign-in, and then the view that the address names.

import type { ComponentChildren, ComponentType, JSX } from 'preact'
import { useEffect, useErrorBoundary, useLayoutEffect, useMemo } from 'preact/hooks'
import { type Access, may, type Session, SessionContext } from '../api/session'
import { Investigate } from '../investigate'
import { Operate } from '../operate'
import { Trust } from '../trust'
import { useAddress } from '../ui/address'
import { Logo } from '../ui/Icon'
import { Failure, Spinner } from '../ui/parts'
import { useLoad } from '../ui/useLoad'
import { applyTheme, Header, type Tab } from './Header'
import { SignInForm } from './SignInForm'
import { storedToken } from './storage'
import { useSignIn } from './useSignIn'

interface Offer extends Tab {
  Content: ComponentType
  isAllowed: (access: Access) => boolean
}

const TRUST: Offer = {
  view: 'trust',
  name: 'Trust',
  icon: 'shield',
  Content: Trust,
  isAllowed: () => true,
}

const OFFERS: Offer[] = [
  {
    view: 'investigate',
    name: 'Investigate',
    icon: 'search',
    Content: Investigate,
    isAllowed: access =>
      may(access, 'read') || access.collections.some(it => may(access, 'read', it.name)),
  },
  TRUST,
  {
    view: 'operate',
    name: 'Operate',
    icon: 'pulse',
    Content: Operate,
    isAllowed: access =>
      access.collections.length > 0 ||
      (['operate', 'verify', 'audit'] as const).some(it => may(access, it)),
  },
]

/** How often the console looks for new collections and changed roles. */
const ACCESS_INTERVAL_MS = 15_000

export function App(): JSX.Element {
  useLayoutEffect(applyTheme, [])
  const { state, enter, leave } = useSignIn()
  if (state.step === 'signed-in') return <Views first={state.session} leave={leave} />
  return (
    <main class="gate">
      <div class="card stack">
        <Logo />
        {state.step === 'starting' && <Spinner />}
        {state.step === 'asking' && <SignInForm {...state} enter={enter} />}
        {state.step === 'failed' && (
          <>
            <h1>The console cannot start</h1>
            <Failure error={state.error} retry={() => enter(storedToken.get())} />
          </>
        )}
      </div>
    </main>
  )
}

function Views({ first, leave }: { first: Session; leave: () => void }): JSX.Element {
  const { client } = first
  const { view, parameters } = useAddress()
  // An address can name a collection that is newer than the sign-in. If this request fails, the old
  // permissions remain, and the views report their own failed requests.
  const text = useLoad(signal => client.text('/v1/access/self', { signal }), [client], {
    everyMs: ACCESS_INTERVAL_MS,
    version: parameters.get('collection'),
  }).value
  const known = useMemo(() => JSON.stringify(text ? JSON.parse(text) : first.access), [text, first])
  const session = useMemo<Session>(() => ({ client, access: JSON.parse(known) }), [client, known])

  const tabs = OFFERS.filter(offer => offer.isAllowed(session.access))
  const current = tabs.find(tab => tab.view === view) ?? tabs[0] ?? TRUST
  useEffect(() => {
    document.title = `${current.name} · BlockDB`
  }, [current])
  return (
    <SessionContext.Provider value={session}>
      <Header tabs={tabs} current={current.view} leave={leave} />
      <main tabIndex={-1}>
        <Guard key={current.view}>
          <current.Content />
        </Guard>
      </main>
    </SessionContext.Provider>
  )
}

/** Shows a defect of a view as a message, and not as an empty page. */
function Guard({ children }: { children: ComponentChildren }): JSX.Element {
  const [error, reset] = useErrorBoundary(error => reportError(error))
  if (!error) return <>{children}</>
  return (
    <div class="page">
      <h1>This view cannot be shown</h1>
      <Failure error={error} retry={reset} />
    </div>
  )
}
