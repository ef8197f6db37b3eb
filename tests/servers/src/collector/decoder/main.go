// The decoder of the OpenTelemetry Collector behind a plain HTTP server: it prints each batch of
// OTLP as a line of JSON, as the whole collector does. The address is the first argument.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/ptrace"
)

func main() {
	take("POST /v1/traces", new(ptrace.ProtoUnmarshaler).UnmarshalTraces, new(ptrace.JSONMarshaler).MarshalTraces)
	take("POST /v1/metrics", new(pmetric.ProtoUnmarshaler).UnmarshalMetrics, new(pmetric.JSONMarshaler).MarshalMetrics)
	log.Fatal(http.ListenAndServe(os.Args[1], nil))
}

func take[Batch any](route string, decode func([]byte) (Batch, error), encode func(Batch) ([]byte, error)) {
	http.HandleFunc(route, func(_ http.ResponseWriter, request *http.Request) {
		batch := must(decode(must(io.ReadAll(request.Body))))
		fmt.Printf("%s\n", must(encode(batch)))
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
