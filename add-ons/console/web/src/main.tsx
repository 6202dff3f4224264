// Starts the console.

import './ui/tokens.css'
import './ui/base.css'
import './ui/parts.css'
import './shell/shell.css'
import { render } from 'preact'
import { canKeepDigits } from './api/json'
import { App } from './shell/App'

const root = document.getElementById('console') as HTMLElement
if (canKeepDigits) {
  render(<App />, root)
} else {
  root.textContent =
    'This browser would round large numbers. Use Chrome or Edge 123, Firefox 135, Safari 18.4, or a later version.'
}
