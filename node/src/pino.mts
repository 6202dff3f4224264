// The same module for `import`.
export type { Destination, Options } from './pino.js'
export { durable, transport, transport as default } from './pino.js'
