// Starts the ledger. LEDGER_DATABASE is a folder or the URL of a server.

import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { connect, open } from 'blockdb'
import { createApp } from './app.ts'
import { declareLedger } from './ledger.ts'

const place = process.env.LEDGER_DATABASE ?? './data'
await using db = await (/^https?:/.test(place) ? connect(place) : open(place))

const app = createApp(await declareLedger(db))
const server = app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1')
await once(server, 'listening')
console.log(`listening on http://127.0.0.1:${(server.address() as AddressInfo).port}`)

await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')])
server.close()
// Feeds do not end by themselves.
server.closeAllConnections()
