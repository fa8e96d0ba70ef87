package tracing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"golang.org/x/net/http/httpguts"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	headersVariable = "OTEL_EXPORTER_OTLP_HEADERS"
	tracesPath      = "/v1/traces"
	exportTimeout   = 10 * time.Second
	warningInterval = time.Minute
	maxResponse     = 64 << 10 // bytes
)

// client sends spans with OTLP over HTTP. It implements otlptrace.Client. OpenTelemetry's own HTTP client would
// add gRPC to the binary.
type client struct {
	url    string
	header http.Header
	http   http.Client
	log    *slog.Logger

	warned time.Time // needs no lock, because the SDK exports one batch at a time
}

func newClient(endpoint, headers string, log *slog.Logger) (*client, error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		// The message does not repeat the URL, which can contain a password.
		return nil, errors.New("trace_endpoint: invalid URL; expected the URL of an OTLP/HTTP receiver, such as http://127.0.0.1:4318")
	}
	if !strings.HasSuffix(u.Path, tracesPath) {
		u = u.JoinPath(tracesPath)
	}
	header, err := parseHeaders(headers)
	if err != nil {
		return nil, err
	}
	header.Set("Content-Type", "application/x-protobuf")
	return &client{url: u.String(), header: header, log: log, http: http.Client{
		Timeout: exportTimeout,
		// A redirect to a login page would look like a success.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// parseHeaders parses the value of headersVariable.
func parseHeaders(list string) (http.Header, error) {
	h := http.Header{}
	for i, item := range strings.FieldsFunc(list, func(c rune) bool { return c == ',' }) {
		name, encoded, ok := strings.Cut(item, "=")
		name = strings.TrimSpace(name)
		value, err := url.PathUnescape(strings.TrimSpace(encoded))
		if !ok || err != nil || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("%s: item %d is invalid; expected NAME=VALUE with a percent-encoded value", headersVariable, i+1)
		}
		h.Add(name, value)
	}
	return h, nil
}

func (*client) Start(context.Context) error { return nil }
func (*client) Stop(context.Context) error  { return nil }

// UploadTraces sends spans once. It logs an error instead of returning it, because the SDK would print every error,
// and not in the format of the log.
func (c *client) UploadTraces(ctx context.Context, spans []*otlp.ResourceSpans) error {
	if err := c.send(ctx, spans); err != nil && time.Since(c.warned) >= warningInterval {
		c.warned = time.Now()
		c.log.Warn("traces are being dropped: check trace_endpoint and the collector", "error", err)
	}
	return nil
}

func (c *client) send(ctx context.Context, spans []*otlp.ResourceSpans) error {
	// OTLP keeps TracesData identical to ExportTraceServiceRequest, whose package imports gRPC.
	body, err := proto.Marshal(&otlp.TracesData{ResourceSpans: spans})
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header = c.header
	response, err := c.http.Do(r)
	if err != nil {
		return errors.Unwrap(err) // without the URL, which can contain credentials
	}
	defer response.Body.Close()
	result, _ := io.ReadAll(io.LimitReader(response.Body, maxResponse)) // The status counts even without it.
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the collector responded with status %d", response.StatusCode)
	}
	return partialSuccess(result)
}

// partialSuccess returns an error if an ExportTraceServiceResponse reports rejected spans. The package of that type imports
// gRPC, so it reads the fields by their numbers.
func partialSuccess(response []byte) error {
	const partialField, rejectedSpans, errorMessage = 1, 1, 2
	partial, _ := protowire.ConsumeBytes(field(response, partialField, protowire.BytesType))
	rejected, _ := protowire.ConsumeVarint(field(partial, rejectedSpans, protowire.VarintType))
	if rejected == 0 {
		return nil
	}
	message, _ := protowire.ConsumeString(field(partial, errorMessage, protowire.BytesType))
	return fmt.Errorf("the collector rejected %d spans: %.200q", rejected, message)
}

// field returns the rest of a message from the value of a field on, or nil if the message does not have that field.
func field(message []byte, number protowire.Number, kind protowire.Type) []byte {
	for {
		n, k, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil
		}
		if n == number && k == kind {
			_, _, tag := protowire.ConsumeTag(message)
			return message[tag:]
		}
		message = message[size:]
	}
}
