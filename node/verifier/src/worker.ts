// The package for edge functions. They may not compile WebAssembly while they run, so their bundler does it.

import module from './verifier.wasm?module'
import { loadWith } from './native.js'

loadWith(() => module)

export * from './exports.js'
