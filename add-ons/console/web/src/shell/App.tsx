// The whole page: the sign-in, and then the view that the address names.

import type { ComponentChildren, ComponentType, JSX } from 'preact'
import { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useState } from 'preact/hooks'
import { mayAnywhere, type Permission, type Session, SessionContext } from '../api/session'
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
  /** A token sees the view if it has one of these. A test compares this with docs/guides/console.md. */
  needs: Permission[]
}

const OFFERS: Offer[] = [
  {
    view: 'investigate',
    name: 'Investigate',
    icon: 'search',
    Content: Investigate,
    needs: ['read'],
  },
  {
    view: 'trust',
    name: 'Trust',
    icon: 'shield',
    Content: Trust,
    needs: ['read', 'prove', 'verify', 'audit', 'backup', 'operate'],
  },
  {
    view: 'operate',
    name: 'Operate',
    icon: 'pulse',
    Content: Operate,
    needs: ['verify', 'audit', 'configure', 'operate'],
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
  // An address can name a collection that is newer than the sign-in. If this request fails, the last
  // permissions remain. It also reveals a stopped server to views that wait for a long query.
  const [known, setKnown] = useState(() => JSON.stringify(first.access))
  const { error, reload } = useLoad(
    async signal => setKnown(JSON.stringify(await client.json('/v1/access/self', { signal }))),
    [client],
    { everyMs: ACCESS_INTERVAL_MS, version: parameters.get('collection') },
  )
  const session = useMemo<Session>(() => ({ client, access: JSON.parse(known) }), [client, known])

  const tabs = OFFERS.filter(offer => mayAnywhere(session.access, ...offer.needs))
  const current = tabs.find(tab => tab.view === view) ?? tabs[0]
  useEffect(() => {
    document.title = current ? `${current.name} · BlockDB` : 'BlockDB'
  }, [current])
  return (
    <SessionContext.Provider value={session}>
      <Header tabs={tabs} current={current?.view} leave={leave} />
      <main tabIndex={-1}>
        {error && <Failure error={error} retry={reload} />}
        <Guard key={current?.view}>{current ? <current.Content /> : <NoView />}</Guard>
      </main>
    </SessionContext.Provider>
  )
}

function NoView(): JSX.Element {
  return (
    <div class="page">
      <h1>The console has no view for this token</h1>
      <p>Sign out, and use a token with the role reader, auditor or operator.</p>
    </div>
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
