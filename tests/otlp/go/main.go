// Sends logs and spans with the SDK for Go. send.py describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploggrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/log"
	sdklog "go.opentelemetry.io/otel/sdk/log"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

func report(signal string, names []string, err error) error {
	if err != nil {
		time.Sleep(200 * time.Millisecond)
		return err
	}
	for _, name := range names {
		fmt.Println(signal, name)
	}
	return nil
}

type observedLogs struct{ sdklog.Exporter }

func (o observedLogs) Export(ctx context.Context, records []sdklog.Record) error {
	var names []string
	for _, record := range records {
		names = append(names, record.Body().AsString())
	}
	return report("logs", names, o.Exporter.Export(ctx, records))
}

type observedSpans struct{ sdktrace.SpanExporter }

func (o observedSpans) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	var names []string
	for _, span := range spans {
		names = append(names, span.Name())
	}
	return report("spans", names, o.SpanExporter.ExportSpans(ctx, spans))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	count, batch := must(strconv.Atoi(os.Args[2])), must(strconv.Atoi(os.Args[3]))
	var logExporter sdklog.Exporter
	var spanExporter sdktrace.SpanExporter
	if os.Args[1] == "grpc" {
		logExporter, spanExporter = must(otlploggrpc.New(ctx)), must(otlptracegrpc.New(ctx))
	} else {
		logExporter, spanExporter = must(otlploghttp.New(ctx)), must(otlptracehttp.New(ctx))
	}
	logs := sdklog.NewLoggerProvider(sdklog.WithProcessor(sdklog.NewBatchProcessor(observedLogs{logExporter})))
	traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(observedSpans{spanExporter}))
	logger, tracer := logs.Logger("test"), traces.Tracer("test")
	for n := range count {
		name := strconv.Itoa(n)
		inSpan, span := tracer.Start(ctx, name, trace.WithAttributes(attribute.String("gen_ai.tool.name", "search")))
		var record log.Record
		record.SetBody(attribute.StringValue(name))
		logger.Emit(inSpan, record)
		span.End()
		if (n+1)%batch == 0 || n+1 == count {
			for _, err := range []error{logs.ForceFlush(ctx), traces.ForceFlush(ctx)} {
				if err != nil {
					fmt.Fprintln(os.Stderr, err)
				}
			}
		}
	}
	must(0, logs.Shutdown(ctx))
	must(0, traces.Shutdown(ctx))
}
