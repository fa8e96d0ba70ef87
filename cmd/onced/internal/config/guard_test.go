package config

import (
	"strings"
	"testing"
)

func TestErrorsOfGuardsNameTheirLine(t *testing.T) {
	const start = "gateway:\n  upstream: http://127.0.0.1:1\n  tenant: authorization\n  routes:\n    - match: POST /orders/{order}/pay\n"
	const labels = "      labels:\n        order: path:order\n"
	for options, want := range map[string][2]string{
		labels + "      once_per: order\n":                                     {":8:", "once_per: {label: order, across_accounts: true}"},
		labels + "      once_per: cart\n":                                      {":8:", `no label "cart"`},
		labels + "        user: header:Cookie\n":                               {":8:", "credentials"},
		labels + "      once_per:\n        label: order\n        across: true": {":10:", `unknown setting "across"`},
		labels + "      once_per: [order]\n":                                   {":8:", "expected a single value"},
		"      labels: order\n":                                                {":6:", "expected a block"},
	} {
		_, err := LoadGateway(gatewayDefaults(write(t, start+options)), none)
		if err == nil || !strings.Contains(err.Error(), want[0]) || !strings.Contains(err.Error(), want[1]) {
			t.Errorf("%s: got %v, want %q", options, err, want)
		}
	}
}
