// An EventSource follows a collection while its connection is cut:
//
//     node --experimental-eventsource events.mjs URL COLLECTION [BROWSER]
//
// The EventSource is that of Node, or that of the given Chromium. It connects through a relay, which ends the
// connection after two events. Records that are committed before the next connection must arrive as well, and each
// record once.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, request as send } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { waitUntil } from "../../node/test/support/waiting.mjs";

const [url, collection, browser] = process.argv.slice(2);
const server = new URL(url);
const path = `/v1/collections/${collection}/changes`;

// Runs in Node or in the page, and reports every event by a request, one after the other.
function follow(origin, path) {
  const source = new EventSource(origin + path);
  let sent = Promise.resolve();
  const report = ({ type, data, lastEventId }) => {
    const event = JSON.stringify({ type, data, lastEventId, state: source.readyState });
    sent = sent.then(() => fetch(`${origin}/report?${encodeURIComponent(event)}`));
  };
  for (const type of ["open", "message", "error"]) source.addEventListener(type, report);
}

const reports = [];
const followed = [];
let cut;

// Returns the relay's own answer, or undefined for a request to the server.
function answer(target) {
  if (target === "/page") return `<!doctype html><script>(${follow})(origin, "${path}")</script>`;
  if (!target.startsWith("/report?")) return undefined;
  reports.push(JSON.parse(decodeURIComponent(target.slice("/report?".length))));
  return "";
}

// Each request is relayed on its own, because browsers send several over one connection.
const relay = createServer((asked, answered) => {
  const text = answer(asked.url);
  if (text !== undefined) {
    answered.setHeader("content-type", "text/html; charset=utf-8");
    answered.end(text);
    return;
  }
  if (asked.url === path) {
    followed.push(asked.headers);
    cut = () => answered.destroy();
  }
  const { method, url: target, headers } = asked;
  const relayed = send(new URL(target, server), { method, headers }, (response) => {
    answered.writeHead(response.statusCode, response.headers);
    answered.flushHeaders();
    response.on("error", () => answered.destroy()).pipe(answered);
  });
  relayed.on("error", () => answered.destroy());
  answered.on("close", () => relayed.destroy());
  asked.pipe(relayed);
});
await new Promise((resolve) => relay.listen(0, "127.0.0.1", resolve));
const origin = `http://127.0.0.1:${relay.address().port}`;

// Waits until there are `count` reports of this type, and returns them.
function events(type, count) {
  return waitUntil(`there are ${count} reports of the type ${type}`, () => {
    const found = reports.filter((event) => event.type === type);
    return found.length >= count && found;
  });
}

async function insert(number) {
  const answer = await fetch(`${url}/v1/collections/${collection}/records`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ key: `ключ ${number}`, document: { number, text: "a\nb\r\n\u2028" } }),
  });
  assert.equal(answer.status, 201);
  return answer.json();
}

async function check() {
  await events("open", 1);
  const inserted = [await insert(1), await insert(2)];
  const [, second] = await events("message", 2);
  cut();
  const [error] = await events("error", 1);
  assert.equal(error.state, 0, "it connects again");
  inserted.push(await insert(3));
  await events("open", 2);
  inserted.push(await insert(4));
  const received = await events("message", 4);

  assert.deepEqual(
    received.map((event) => JSON.parse(event.data)),
    inserted.map((record) => ({ ...record, ends_commit: true })),
  );
  assert.equal(followed.length, 2);
  assert.equal(followed[0]["last-event-id"], undefined);
  assert.equal(followed[1]["last-event-id"], second.lastEventId);
}

if (browser) {
  const profile = mkdtempSync(join(tmpdir(), "blockdb-browser-"));
  // The sandbox of Chromium does not work for root. The only page is the one above.
  const options = ["--headless", "--no-sandbox", "--disable-gpu", `--user-data-dir=${profile}`];
  // Its helper processes write to the profile after its own end. They inherit the pipe, so it closes after the last one.
  const stdio = ["ignore", "ignore", "pipe"];
  const running = spawn(browser, [...options, `${origin}/page`], { stdio });
  running.stderr.resume();
  const ended = new Promise((resolve) => running.on("close", resolve));
  try {
    await check();
  } finally {
    running.kill();
    await ended;
    rmSync(profile, { recursive: true, force: true, maxRetries: 10 });
  }
} else {
  follow(origin, path);
  await check();
}
process.exit(0);
