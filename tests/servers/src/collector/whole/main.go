// The OpenTelemetry Collector with as few components as tests need: its OTLP receiver, and an
// exporter that prints each batch as a line of JSON. The configuration is the first argument.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/confmap/provider/yamlprovider"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/exporter"
	"go.opentelemetry.io/collector/otelcol"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/service/telemetry"
)

func main() {
	settings := otelcol.CollectorSettings{Factories: factories}
	settings.ConfigProviderSettings.ResolverSettings = confmap.ResolverSettings{
		URIs:              []string{"yaml:" + os.Args[1]},
		ProviderFactories: []confmap.ProviderFactory{yamlprovider.NewFactory()},
	}
	collector, err := otelcol.NewCollector(settings)
	if err == nil {
		err = collector.Run(context.Background())
	}
	if err != nil {
		log.Fatal(err)
	}
}

func factories() (otelcol.Factories, error) {
	none := func() component.Config { return &struct{}{} }
	traces := func(context.Context, exporter.Settings, component.Config) (exporter.Traces, error) {
		return printer{}, nil
	}
	metrics := func(context.Context, exporter.Settings, component.Config) (exporter.Metrics, error) {
		return printer{}, nil
	}
	in := otlpreceiver.NewFactory()
	out := exporter.NewFactory(component.MustNewType("print"), none,
		exporter.WithTraces(traces, component.StabilityLevelStable),
		exporter.WithMetrics(metrics, component.StabilityLevelStable))
	return otelcol.Factories{
		Receivers: map[component.Type]receiver.Factory{in.Type(): in},
		Exporters: map[component.Type]exporter.Factory{out.Type(): out},
		Telemetry: telemetry.NewFactory(none),
	}, nil
}

type printer struct {
	component.StartFunc
	component.ShutdownFunc
}

func (printer) Capabilities() consumer.Capabilities { return consumer.Capabilities{} }

func (printer) ConsumeTraces(_ context.Context, batch ptrace.Traces) error {
	return line(new(ptrace.JSONMarshaler).MarshalTraces(batch))
}

func (printer) ConsumeMetrics(_ context.Context, batch pmetric.Metrics) error {
	return line(new(pmetric.JSONMarshaler).MarshalMetrics(batch))
}

func line(json []byte, err error) error {
	if err == nil {
		_, err = fmt.Printf("%s\n", json)
	}
	return err
}
