// Keeps the newest revision of each key in SQLite, and forgets what is erased.
//
//     node view.mjs DATABASE VIEW.sqlite [--follow]
//
// Each commit of the feed is one commit of SQLite, which also has its cursor. So the program can be killed at any moment,
// and its view never has half a transaction.

import { DatabaseSync } from 'node:sqlite'
import { open } from 'blockdb'

const [database, viewPath, ...options] = process.argv.slice(2)
await using db = await open(database, { readOnly: true })
using view = new DatabaseSync(viewPath)
view.exec(`
  PRAGMA secure_delete = ON;  -- Overwrites deleted rows in the file.
  CREATE TABLE IF NOT EXISTS records (collection, key, seq, json, PRIMARY KEY (collection, key));
  CREATE INDEX IF NOT EXISTS by_position ON records (collection, seq);
  CREATE TABLE IF NOT EXISTS feed AS SELECT 'start' AS cursor;
`)
const sql = view.createTagStore()

function forget({ collection, isWholeCollection, positions, goneKeys }) {
  if (isWholeCollection) sql.run`DELETE FROM records WHERE collection = ${collection}`
  for (const [first, last] of positions) {
    sql.run`DELETE FROM records WHERE collection = ${collection} AND seq BETWEEN ${first} AND ${last}`
  }
  for (const key of goneKeys) {
    sql.run`DELETE FROM records WHERE collection = ${collection} AND key = ${key}`
  }
}

const { cursor: after } = sql.get`SELECT cursor FROM feed`
const feed = options.includes('--follow') ? db.watch({ after }) : db.changes({ after })
for await (const { removals, records, cursor } of feed.commits()) {
  view.exec('BEGIN')
  removals.forEach(forget)
  for (const { collection, key, seq, document } of records) {
    sql.run`REPLACE INTO records VALUES (${collection}, ${key}, ${seq}, ${JSON.stringify(document)})`
  }
  sql.run`UPDATE feed SET cursor = ${cursor}`
  view.exec('COMMIT')
}
