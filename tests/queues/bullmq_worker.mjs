// A BullMQ worker that makes transfers. BullMQ repeats a job after each error. The argument is a JSON file with the jobs.

import { readFileSync } from 'node:fs'
import { BlockDBError, connect } from 'blockdb'
import { Queue, Worker } from 'bullmq'
import Redis from 'ioredis'

const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null })
const db = await connect(process.env.DATABASE_URL)
const count = outcome => connection.hincrby('counts:bullmq', outcome, 1)

/** The record gets a generated key, so only the request id prevents a second one. */
async function makeTransfer({ data: transfer }) {
  const move = async tx => {
    const accounts = tx.collection('accounts')
    await accounts.update(transfer.payer, ({ cents }) => ({ cents: cents - transfer.cents }))
    await accounts.update(transfer.payee, ({ cents }) => ({ cents: cents + transfer.cents }))
    await tx.collection('transfers').insert(transfer)
  }
  try {
    await db.transaction(move, { requestId: transfer.id, request: transfer })
  } catch (error) {
    if (!(error instanceof BlockDBError)) throw error
    if (error.reason !== 'already_committed') {
      await count(error.outcomeUnknown ? 'unknown' : 'not_stored')
      throw error
    }
    await count('already_committed')
  }
  await connection.sadd('done', transfer.id)
}

const opts = { attempts: 1000, backoff: { type: 'fixed', delay: 2000 } }
const transfers = JSON.parse(readFileSync(process.argv[2], 'utf8'))
await new Queue('transfers', { connection }).addBulk(transfers.map(data => ({ name: 'transfer', data, opts })))

const worker = new Worker('transfers', makeTransfer, { connection, concurrency: 8 })
worker.on('failed', (job, error) => console.error(job?.data.id, error))
worker.on('error', error => console.error(error))
