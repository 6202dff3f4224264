// Sends logs and spans with the SDK for Node. send.py describes the arguments and the output.
// NODE_PATH names the installed packages.
const { writeSync } = require("node:fs");
const { ROOT_CONTEXT, trace } = require("@opentelemetry/api");
const { detectResources, envDetector } = require("@opentelemetry/resources");
const { BatchLogRecordProcessor, LoggerProvider } = require("@opentelemetry/sdk-logs");
const { BatchSpanProcessor, TracerProvider } = require("@opentelemetry/sdk-trace");
const { letTimePass } = require("../../../node/test/support/waiting.mjs");

const PACKAGES = { grpc: "grpc", protobuf: "proto", json: "http" };
const SUCCESS = 0;

/** Pauses after a failed export, as a program does whose exporter does not repeat requests. */
const backOff = () => letTimePass(200);

/** Lets `exporter` print a line for each record that the server has acknowledged. */
function observed(exporter, line) {
  const send = exporter.export.bind(exporter);
  exporter.export = (records, done) =>
    send(records, (result) => {
      if (result.code !== SUCCESS) return void backOff().then(() => done(result));
      writeSync(1, records.map((record) => `${line(record)}\n`).join(""));
      done(result);
    });
  return exporter;
}

async function main(protocol, count, batch) {
  const { OTLPLogExporter } = require(`@opentelemetry/exporter-logs-otlp-${PACKAGES[protocol]}`);
  const { OTLPTraceExporter } = require(`@opentelemetry/exporter-trace-otlp-${PACKAGES[protocol]}`);
  const resource = detectResources({ detectors: [envDetector] });
  const exporter = observed(new OTLPLogExporter(), (record) => `logs ${record.body}`);
  const logs = new LoggerProvider({ resource, processors: [new BatchLogRecordProcessor({ exporter })] });
  const spans = new BatchSpanProcessor({ exporter: observed(new OTLPTraceExporter(), (span) => `spans ${span.name}`) });
  const traces = new TracerProvider({ resource, spanProcessors: [spans] });
  const [logger, tracer] = [logs.getLogger("test"), traces.getTracer("test")];
  for (let n = 0; n < count; n++) {
    const span = tracer.startSpan(`${n}`, { attributes: { "gen_ai.tool.name": "search" } });
    logger.emit({ body: `${n}`, context: trace.setSpan(ROOT_CONTEXT, span) });
    span.end();
    if ((n + 1) % batch === 0) {
      await logs.forceFlush().catch((error) => console.error(`${error}`));
      await traces.forceFlush().catch((error) => console.error(`${error}`));
    }
  }
  await logs.shutdown();
  await traces.shutdown();
}

main(process.argv[2], Number(process.argv[3]), Number(process.argv[4]));
