// The view and its parameters are in the fragment of the address: `#investigate?collection=orders`.
// Browsers do not send a fragment, so the values of a filter reach no log of a proxy.

import { useLayoutEffect, useMemo, useState } from 'preact/hooks'

export type View = 'investigate' | 'trust' | 'operate'

export interface Address {
  view: string
  parameters: URLSearchParams
}

/** The target of a link, such as `link('investigate', { collection: '_audit' })`. */
export function link(view: View, parameters?: URLSearchParams | Record<string, string>): string {
  const query = String(new URLSearchParams(parameters))
  return `#${view}${query && `?${query}`}`
}

/** Opens a `link`. With `replace`, Back skips the current address. */
export function navigate(target: string, { replace = false } = {}): void {
  if (target === location.hash) return
  history[replace ? 'replaceState' : 'pushState'](null, '', target)
  dispatchEvent(new Event('hashchange'))
}

export function useAddress(): Address {
  const [, setSeen] = useState(location.hash)
  useLayoutEffect(() => {
    const update = () => setSeen(location.hash)
    addEventListener('hashchange', update)
    update()
    return () => removeEventListener('hashchange', update)
  }, [])
  const { hash } = location
  return useMemo(() => {
    const [view = '', ...query] = hash.slice(1).split('?')
    return { view, parameters: new URLSearchParams(query.join('?')) }
  }, [hash])
}
