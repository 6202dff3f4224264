// Asks for a token.

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { Problem } from '../api/client'
import { Command, Failure, Notice } from '../ui/parts'
import { Text } from '../ui/Text'

export function SignInForm(props: {
  refusal: Error
  hadToken: boolean
  enter: (token: string) => Promise<void>
}): JSX.Element {
  const [text, setText] = useState('')
  const [fault, setFault] = useState<Error>()

  function submit(event: Event): void {
    event.preventDefault()
    // A header can contain only these characters.
    const isToken = /^[!-~]+$/.test(text.trim())
    const advice =
      'This is not a token, because it has spaces or special characters. Paste only the token.'
    setFault(isToken ? undefined : new Error(advice))
    if (isToken) void props.enter(text.trim())
  }

  // `blockdb ui` has no tokens that a user could type. Its refusal explains how to get in.
  if (props.refusal instanceof Problem && props.refusal.reason === 'ticket_needed') {
    return (
      <>
        <h1>Open a new address</h1>
        <Notice>
          <p class="sentence">
            <Text text={props.refusal.message} />
          </p>
        </Notice>
      </>
    )
  }
  const error = fault ?? (props.hadToken ? props.refusal : undefined)
  return (
    <>
      <h1>Sign in to BlockDB</h1>
      <form class="stack" onSubmit={submit}>
        <label class="labelled">
          Token
          <input
            ref={focus}
            class="input mono"
            type="password"
            autocomplete="off"
            required
            value={text}
            onInput={event => setText(event.currentTarget.value)}
          />
        </label>
        {error && <Failure error={error} />}
        <button type="submit" class="button primary">
          Sign in
        </button>
      </form>
      <div class="stack gate-help">
        <p class="muted small">
          Only this tab keeps the token. If you have no token, an administrator can create one:
        </p>
        <Command text="blockdb token create NAME --role reader" />
      </div>
    </>
  )
}

function focus(input: HTMLInputElement | null): void {
  input?.focus()
}
