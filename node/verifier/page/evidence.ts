// The page of an evidence file. It gives its own text to the verifier, which finds the data as the command does.

import { askedFields, keyFields, onDrop } from './inputs.js'
import { Session } from './session.js'

addEventListener('DOMContentLoaded', () => {
  const session = new Session()
  session.setFile(Promise.resolve(new TextEncoder().encode(document.documentElement.outerHTML)))
  askedFields(session)
  onDrop(keyFields(session))
})
