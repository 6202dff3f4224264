// The checker. A dropped file is only read as bytes: it is never parsed as HTML, shown or run.

import { byId, visible } from './elements.js'
import { askedFields, bytesOf, fileField, hasKeys, keyFields, onDrop } from './inputs.js'
import { Session } from './session.js'
import { announce } from './verdict.js'

addEventListener('DOMContentLoaded', () => {
  const session = new Session(byId('known-pages').textContent)
  askedFields(session)
  const takeKeys = keyFields(session)
  const takeFile = (file: File) => {
    byId('file-name').replaceChildren(visible(file.name))
    session.setFile(bytesOf(file))
  }
  fileField('file', takeFile)
  onDrop(async (file, isOnKey) => (isOnKey || (await hasKeys(file)) ? takeKeys : takeFile)(file))
  announce('neutral', 'Nothing is checked yet', 'Choose a file and give your key, in any order.')
  document.body.dataset['state'] = 'empty'
})
