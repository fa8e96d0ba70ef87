package importer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// This file handles the parameters that psql knows and the driver does not. The driver would send them to the server, or
// ignore their environment variables.

// tuningParameters have no effect on security or on what is read, so they are ignored. Go uses TCP keepalives anyway.
var tuningParameters = []string{
	"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout", "load_balance_hosts",
	"fallback_application_name", "sslcompression", "gsslib", "gssdelegation", "binary_parameters", "disable_prepared_binary_result",
}

var tlsVersions = map[string]uint16{"tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}

// postgresConfig returns the configuration for a URL, as text and parsed.
func postgresConfig(text string, u *url.URL) (*pgconn.Config, error) {
	// The driver's default would send the password without TLS. It takes other defaults only from the environment, which
	// the URL and a service file override.
	defaults := map[string]string{"PGSSLMODE": "require", "PGHOST": cmp.Or(u.Query().Get("hostaddr"), os.Getenv("PGHOSTADDR"))}
	for name, value := range defaults {
		if err := os.Setenv(name, cmp.Or(os.Getenv(name), value)); err != nil {
			return nil, err
		}
	}
	config, err := pgconn.ParseConfig(text)
	if e, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		e.ConnString = "" // The driver cannot always find the password in it.
		reason := strings.TrimPrefix(e.Error(), "cannot parse ``: ")
		if strings.Contains(reason, "configure TLS (unable") || strings.Contains(reason, "decode sslkey") {
			reason += "; as for psql, each file must be PEM, saved as UTF-8 without a byte order mark"
		}
		return nil, errors.New(reason)
	} else if err != nil {
		return nil, err
	}
	for _, name := range tuningParameters {
		delete(config.RuntimeParams, name)
	}
	config.RuntimeParams["client_encoding"] = "UTF8"
	config.MaxProtocolMessageBodyLen = int(maxStoredBytes)
	p := parameters{config}
	return config, cmp.Or(p.refuseUnsupported(), p.limitTLS(), p.useAddresses())
}

type parameters struct{ *pgconn.Config }

// take removes a parameter, and returns its value or that of its environment variable.
func (p parameters) take(name string) string {
	value, ok := p.RuntimeParams[name]
	if delete(p.RuntimeParams, name); !ok {
		return os.Getenv("PG" + strings.ToUpper(strings.ReplaceAll(name, "_", "")))
	}
	return value
}

// attempts returns the ways to connect, in the order in which they are tried.
func (p parameters) attempts() []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: p.Host, Port: p.Port, TLSConfig: p.TLSConfig}}, p.Fallbacks...)
}

// refuseUnsupported returns an error for a security requirement that the driver cannot meet.
func (p parameters) refuseUnsupported() error {
	for _, name := range []string{"gssencmode", "sslcrl", "sslcrldir", "requirepeer", "sslinline"} {
		if value := p.take(name); value != "" && (name != "gssencmode" || value != "disable" && value != "prefer") {
			return fmt.Errorf(`onced cannot meet the requirement %s, which is in the URL or the environment; `+
				`remove it, or save the table with psql's \copy, and use onced import csv`, name)
		}
	}
	return nil
}

func (p parameters) limitTLS() error {
	var limits [2]uint16 // 0 = Go's default
	for i, name := range []string{"ssl_min_protocol_version", "ssl_max_protocol_version"} {
		value := p.take(name)
		if limits[i] = tlsVersions[strings.ToLower(value)]; limits[i] == 0 && value != "" {
			return fmt.Errorf("%s is %.20q; expected TLSv1.2 or TLSv1.3", name, value)
		}
	}
	required := p.take("requiressl") == "1"
	for _, attempt := range p.attempts() {
		if attempt.TLSConfig != nil {
			attempt.TLSConfig.MinVersion, attempt.TLSConfig.MaxVersion = limits[0], limits[1]
		} else if required {
			return errors.New("requiressl contradicts sslmode or the host; use only sslmode")
		}
	}
	return nil
}

// useAddresses applies hostaddr. The names of the hosts remain for verifying their certificates.
func (p parameters) useAddresses() error {
	list := p.take("hostaddr")
	if list == "" {
		return nil
	}
	var hosts []string
	for _, attempt := range p.attempts() {
		hosts = append(hosts, attempt.Host)
	}
	hosts, addresses := slices.Compact(hosts), strings.Split(list, ",")
	if len(hosts) != len(addresses) {
		return fmt.Errorf("hostaddr has %d addresses for %d hosts", len(addresses), len(hosts))
	}
	lookUp := p.LookupFunc
	p.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		return lookUp(ctx, cmp.Or(addresses[slices.Index(hosts, host)], host))
	}
	return nil
}
