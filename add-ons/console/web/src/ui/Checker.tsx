// The link to the checker. The server under audit delivers that page, so the link never stands without a warning.

import type { JSX } from 'preact'

export function Checker(): JSX.Element {
  return (
    <>
      Write a checker with your own copy of the command:{' '}
      <code>blockdb check --write-checker checker.html</code>. The{' '}
      <a href="/console/checker.html" target="_blank" rel="noreferrer">
        checker of this server
      </a>{' '}
      proves nothing against its operator, who can change it.
    </>
  )
}
