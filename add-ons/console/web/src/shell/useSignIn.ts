// Finds out who the user is: from the ticket of `blockdb ui`, the tab's token, or a typed token.

import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Client, Problem } from '../api/client'
import type { Access, Session } from '../api/session'
import { storedToken } from './storage'

export type SignInState =
  | { step: 'starting' }
  | { step: 'failed'; error: Error }
  | { step: 'asking'; refusal: Error; hadToken: boolean }
  | { step: 'signed-in'; session: Session }

export interface SignIn {
  state: SignInState
  enter: (token: string | undefined) => Promise<void>
  leave: () => void
}

/** Removes the ticket from the address and from the browser's Back list, and returns it. */
function takeTicket(): string | undefined {
  const ticket = /^#ticket=(.*)/.exec(location.hash)?.[1]
  if (ticket !== undefined) history.replaceState(null, '', location.pathname)
  return ticket
}

export function useSignIn(): SignIn {
  const [state, setState] = useState<SignInState>({ step: 'starting' })
  const newest = useRef<Client | undefined>(undefined)

  async function enter(token: string | undefined, ticket?: string): Promise<void> {
    const client: Client = new Client(token, refusal => {
      if (newest.current !== client) return
      storedToken.set(undefined)
      setState({ step: 'asking', refusal, hadToken: (token ?? ticket) !== undefined })
    })
    newest.current = client
    try {
      if (ticket !== undefined) {
        const answer = await client.json<{ token: string }>('/console/session', {
          body: { ticket },
        })
        return await enter(answer.token)
      }
      const access = await client.json<Access>('/v1/access/self')
      if (newest.current !== client) return
      storedToken.set(token)
      setState({ step: 'signed-in', session: { client, access } })
    } catch (error) {
      const isRefusal = error instanceof Problem && error.status === 401
      if (!isRefusal) setState({ step: 'failed', error: error as Error })
    }
  }

  useLayoutEffect(() => {
    const ticket = takeTicket()
    void enter(ticket === undefined ? storedToken.get() : undefined, ticket)
    // A new address of `blockdb ui` in an open tab only changes the fragment.
    const redeem = () => {
      const ticket = takeTicket()
      if (ticket !== undefined) void enter(undefined, ticket)
    }
    addEventListener('hashchange', redeem)
    return () => removeEventListener('hashchange', redeem)
  }, [])

  function leave(): void {
    storedToken.set(undefined)
    // A new page also forgets the question and the records in memory.
    location.replace(location.pathname)
  }

  return { state, enter, leave }
}
