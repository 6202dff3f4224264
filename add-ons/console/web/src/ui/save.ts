// Hands a file to the browser's downloads. A plain link cannot do this, because it sends no token.

/** The browser reads the data after the click, and reports no end. */
const KEEP_MS = 60_000

export function save(name: string, data: Blob): void {
  // With its own type, a saved page could be opened in the console's origin.
  const target = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }))
  Object.assign(document.createElement('a'), { href: target, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(target), KEEP_MS)
}
