// The routes of the ledger, and the responses for its errors.

import { pipeline } from 'node:stream/promises'
import { BlockDBError } from 'blockdb'
import express, { type ErrorRequestHandler, type Express } from 'express'
import { z } from 'zod'
import { Account, type Ledger, MissingFunds, pay, ReusedId, Transfer } from './ledger.ts'

const PageQuery = z.object({
  page: z.coerce.number().int().min(1).default(1),
  size: z.coerce.number().int().min(1).max(100).default(20),
})

const TransferRequest = Transfer.extend({ id: z.string().min(1).max(64) })

const FeedQuery = z.object({ after: z.string().optional() })

export function createApp(ledger: Ledger): Express {
  const { accounts, transfers } = ledger
  const app = express()
  app.use(express.json())

  app.post('/accounts', async (request, response) => {
    const { document } = await accounts.insert(Account.parse(request.body))
    response.status(201).json(document)
  })

  app.get('/accounts/:name', async (request, response) => {
    const account = await accounts.get(request.params.name)
    if (account === null) response.status(404).json({ error: 'there is no such account' })
    else response.json(account.document)
  })

  app.post('/transfers', async (request, response) => {
    const { id, ...transfer } = TransferRequest.parse(request.body)
    await pay(ledger, id, transfer)
    response.status(201).json({ key: id, ...transfer })
  })

  app.get('/transfers', async (request, response) => {
    const { page, size } = PageQuery.parse(request.query)
    const found = transfers.find({}, { sort: '-$seq', skip: (page - 1) * size, limit: size })
    const records = await found.all()
    response.json({
      total: await transfers.count(),
      transfers: records.map(({ key, document }) => ({ key, ...document })),
    })
  })

  app.get('/transfers/:key/receipt', async (request, response) => {
    response.type('application/octet-stream').send(await transfers.prove(request.params.key))
  })

  app.get('/feed', async (request, response) => {
    const after = request.get('Last-Event-ID') ?? FeedQuery.parse(request.query).after ?? 'now'
    const closing = new AbortController()
    response.on('close', () => closing.abort())
    const feed = transfers.watch({ after, signal: closing.signal })
    async function* events() {
      for await (const { record, removal, cursor } of feed) {
        const data = record ? { key: record.key, ...record.document } : { keys: removal.goneKeys }
        yield `${removal ? 'event: removal\n' : ''}id: ${cursor}\ndata: ${JSON.stringify(data)}\n\n`
      }
    }
    await feed.started
    response.type('text/event-stream').flushHeaders()
    await pipeline(events, response)
  })

  app.use(handleError)
  return app
}

const handleError: ErrorRequestHandler = (error, _request, response, next) => {
  const code = error instanceof BlockDBError ? error.code : undefined
  // A feed ends with one of these errors when its client leaves.
  if (error.code === 'ABORT_ERR' || error.code === 'ERR_STREAM_PREMATURE_CLOSE') return
  if (response.headersSent) return next(error)

  if (error instanceof z.ZodError) {
    response.status(400).json({ error: z.prettifyError(error) })
  } else if (error instanceof MissingFunds) {
    response.status(422).json({ error: error.message })
  } else if (error instanceof ReusedId) {
    response.status(409).json({ error: error.message, field: 'id' })
  } else if (code === 'duplicate_key') {
    const field = error.reason === 'unique_value' ? error.errors[0].path : 'name'
    response.status(409).json({ error: `this ${field} is taken`, field })
  } else if (code === 'not_found') {
    response.status(404).json({ error: error.detail })
  } else if (code === 'invalid_argument' || code === 'precondition_failed') {
    // A cursor past the end of the feed is a failed precondition.
    response.status(400).json({ error: error.detail })
  } else if (code === 'too_large') {
    response.status(413).json({ error: error.detail })
  } else if (error.retryable || error.outcomeUnknown) {
    // Each write has its key from the client, so a repeat stores nothing twice.
    response.status(503).json({ error: 'send the same request again' })
  } else {
    next(error)
  }
}
