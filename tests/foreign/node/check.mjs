// Checks the corpus with third-party npm packages: `node check.mjs CORPUS`.
//
// Each tool is a function from a case to true or false. It must accept genuine input and reject every case with a
// flipped bit. The exceptions are the fields in `blind`, each with its reason. The tool must accept changes in these
// fields, so that the table stays correct. No maintained npm package reads consistency proofs, cosignatures or tiles.
// The entries of tile folders are checked with inclusion proofs.

import { createPublicKey } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Algorithms, Headers, Sign1 } from "@auth0/cose";
import checkpoints from "@sigstore/verify/dist/tlog/checkpoint.js";
import merkle from "@sigstore/verify/dist/tlog/merkle.js";
import { Decoder } from "cbor-x";

const corpus = process.argv[2];
const keys = JSON.parse(readFileSync(join(corpus, "keys.json"), "utf8"));
const lines = (file) =>
  readFileSync(join(corpus, file), "utf8").trimEnd().split("\n").map((line) => JSON.parse(line));
const binary = (text) => Buffer.from(text, "base64");

let checks = 0;
function check(holds, claim) {
  checks += 1;
  if (!holds) {
    console.error(`FAILED: ${claim}`);
    process.exit(1);
  }
}

// @sigstore/verify: signed notes and inclusion proofs. It identifies a log by its key id.

const [logName, logId] = keys.log.split("+");
const log = {
  logID: Buffer.from(logId, "hex"),
  baseURL: `https://${logName}`,
  publicKey: createPublicKey(keys.log_pem),
};

function verifiedCheckpoint(note) {
  const entry = { inclusionProof: { checkpoint: { envelope: note } } };
  return checkpoints.verifyCheckpoint(entry, [log]);
}

function includes(leaf, index, path, size, root) {
  const inclusionProof = { logIndex: String(index), hashes: path };
  const head = { logSize: BigInt(size), logHash: root };
  merkle.verifyMerkleInclusion({ canonicalizedBody: leaf, inclusionProof }, head);
  return true;
}

function sigstoreCheckpoint(input) {
  const found = verifiedCheckpoint(input.note);
  const isIt = found.logSize === BigInt(input.size) && found.logHash.equals(binary(input.root));
  return isIt && found.origin === keys.origin;
}

function sigstoreInclusion(input) {
  const path = input.path.map(binary);
  return includes(binary(input.leaf), input.index, path, input.size, binary(input.root));
}

/** A tlog-proof. This function splits its lines, and the package verifies its checkpoint and path. */
function sigstoreProof(input) {
  const at = input.proof.indexOf("\n\n");
  const [header, index, ...path] = input.proof.slice(0, at).split("\n");
  const head = verifiedCheckpoint(input.proof.slice(at + 2));
  const isProof = header === "c2sp.org/tlog-proof@v1" && /^index \d+$/.test(index);
  const place = index.slice("index ".length);
  return isProof && includes(binary(input.leaf), place, path.map(binary), head.logSize, head.logHash);
}

// @auth0/cose: the envelope of a COSE receipt. @sigstore/verify checks the proof in it.

const coseKey = createPublicKey(keys.cose_pem);
const cbor = new Decoder({ mapsAsObjects: false, useRecords: false });

async function coseReceipt(input) {
  const receipt = Sign1.decode(binary(input.receipt));
  const isOurs = receipt.payload === null && receipt.protectedHeaders.get(395) === 1;
  const proofs = receipt.unprotectedHeaders.get(396);
  const [size, index, path] = cbor.decode(proofs.get(-1)[0]);
  const root = binary(input.root);
  const options = { detachedPayload: root, algorithms: [Algorithms.EdDSA] };
  await receipt.verify(coseKey, options);
  const hashes = path.map((hash) => Buffer.from(hash));
  const isAlg = receipt.protectedHeaders.get(Headers.Algorithm) === Algorithms.EdDSA;
  return isOurs && isAlg && includes(binary(input.leaf), index, hashes, size, root);
}

const noWitnesses = "@sigstore/verify knows the log's signature alone";
const blind = {
  "@sigstore/verify": {
    "witness name": noWitnesses,
    "witness id": noWitnesses,
    "witness time": noWitnesses,
    "witness signature, R": noWitnesses,
    "witness signature, S": noWitnesses,
  },
  "@auth0/cose": {
    "size and index": "the signature of RFC 9942 covers the root and neither of them",
  },
};
const tools = [
  ["@sigstore/verify", "checkpoint", sigstoreCheckpoint],
  ["@sigstore/verify", "inclusion", sigstoreInclusion],
  ["@sigstore/verify", "proof", sigstoreProof],
  ["@auth0/cose", "cose", coseReceipt],
];

/** Tools refuse a proof with an exception. Each tool has its own exception types. */
async function accepts(tool, input) {
  try {
    return await tool(input);
  } catch {
    return false;
  }
}

const cases = lines("cases.jsonl");
for (const [name, kind, tool] of tools) {
  const counts = { accepted: 0, refused: 0, "not seen": 0 };
  for (const { name: of, field, input } of cases.filter((one) => one.kind === kind)) {
    const accepted = await accepts(tool, input);
    const due = field === null || field in blind[name];
    check(accepted === due, `${name}, ${kind}, ${of}, field ${field}: ${accepted}`);
    counts[field === null ? "accepted" : accepted ? "not seen" : "refused"] += 1;
  }
  check(counts.accepted >= 5 && counts.refused >= 45, `${name} saw ${JSON.stringify(counts)} of ${kind}`);
  const seen = Object.entries(counts).map(([what, count]) => `${count} ${what}`);
  console.log(`${name.padEnd(18)} ${kind.padEnd(12)} ${seen.join(", ")}`);
}

for (const { folder } of lines("logs.jsonl")) {
  const note = readFileSync(join(corpus, folder, "checkpoint"), "utf8");
  check(verifiedCheckpoint(note).origin === keys.origin, `@sigstore/verify: checkpoint of ${folder}`);
}
console.log(`${checks} passed, 0 failed`);
