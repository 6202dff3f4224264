CREATE TABLE IF NOT EXISTS events (
    key text PRIMARY KEY,
    "user" text NOT NULL,
    time timestamptz NOT NULL,
    action text NOT NULL,
    amount bigint NOT NULL,
    reference text NOT NULL UNIQUE,
    note text NOT NULL
);
CREATE INDEX IF NOT EXISTS by_user ON events ("user", time);
CREATE INDEX IF NOT EXISTS by_time ON events (time);
CREATE TABLE IF NOT EXISTS accounts (
    key text PRIMARY KEY,
    revision bigint NOT NULL,
    cents bigint NOT NULL
);
CREATE TABLE IF NOT EXISTS revisions (
    key text,
    revision bigint,
    cents bigint NOT NULL,
    PRIMARY KEY (key, revision)
);
CREATE TABLE IF NOT EXISTS requests (id text PRIMARY KEY);
