// What the console keeps in the browser. The token lasts only as long as its tab, so that a reload
// needs no new sign-in. If the user has blocked storage, both values last until the next reload.

function stored(area: 'localStorage' | 'sessionStorage', name: string) {
  let value: string | undefined
  let storage: Storage | undefined
  try {
    storage = window[area]
    value = storage.getItem(name) ?? undefined
  } catch (error) {
    if (!(error instanceof DOMException)) throw error
  }
  return {
    get: (): string | undefined => value,
    set(next: string | undefined): void {
      value = next
      if (next === undefined) storage?.removeItem(name)
      else storage?.setItem(name, next)
    },
  }
}

export const storedToken = stored('sessionStorage', 'blockdb-token')
export const storedTheme = stored('localStorage', 'blockdb-theme')
