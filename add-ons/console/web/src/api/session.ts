// The signed-in user: the client with the token, and what the token may do.

import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import type { Client } from './client'

export type Permission =
  | 'read'
  | 'follow'
  | 'prove'
  | 'write'
  | 'create'
  | 'configure'
  | 'drop'
  | 'purge'
  | 'erase'
  | 'verify'
  | 'audit'
  | 'backup'
  | 'operate'
  | 'grant'

/** The answer of `GET /v1/access/self`. */
export interface Access {
  /** False on a server without tokens. */
  authenticates: boolean
  name: string | null
  tenant: string | null
  expires_at: string | null
  read_only: boolean
  /** The permissions on the whole database. */
  may: Permission[]
  collections: { name: string; may: Permission[] }[]
}

export interface Session {
  client: Client
  access: Access
}

export const SessionContext = createContext<Session | undefined>(undefined)

export function useSession(): Session {
  const session = useContext(SessionContext)
  if (!session) throw new Error('a view is shown before the sign-in')
  return session
}

/** Whether the token has one of `permissions`, on the whole database or in any collection. */
export function mayAnywhere(access: Access, ...permissions: Permission[]): boolean {
  return [access, ...access.collections].some(it => permissions.some(one => it.may.includes(one)))
}

/** Whether the token has `permission` in `collection`, or without one on the whole database. */
export function may(access: Access, permission: Permission, collection?: string): boolean {
  const scope =
    collection === undefined ? access : access.collections.find(it => it.name === collection)
  return scope?.may.includes(permission) ?? false
}
