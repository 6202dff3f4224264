// The package for browsers, Node and Deno. The native part is included in the file, so there is nothing to fetch and
// bundlers need no setting.

import bytes from '../dist/verifier.wasm'
import { loadWith } from './native.js'

loadWith(() => new WebAssembly.Module(bytes))

export * from './exports.js'
