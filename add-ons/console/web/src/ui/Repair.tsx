// The advice after damage. `blockdb repair` refuses a URL, and the folder of a node.

import type { JSX } from 'preact'
import { useSession } from '../api/session'

/** `node` has the damaged files. It is null for a single server or a folder. */
export function Repair({ node }: { node: string | null }): JSX.Element {
  const { access } = useSession()
  if (node) {
    return (
      <p>
        An operator must replace node {node}: remove it with{' '}
        <code>blockdb cluster remove {node}</code>, and join a new node with an empty folder. It
        copies the data of the other nodes.
      </p>
    )
  }
  return (
    <p>
      {access.read_only
        ? 'Stop the programs that use the folder'
        : 'An operator must stop the server'}
      , keep a copy of the folder, and run <code>blockdb --db FOLDER repair</code> on its machine.
    </p>
  )
}
