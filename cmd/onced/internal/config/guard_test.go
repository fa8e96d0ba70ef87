package config

import (
	"strings"
	"testing"
)

func TestErrorsOfGuardsNameTheirLine(t *testing.T) {
	const start = "gateway:\n  upstream: http://127.0.0.1:1\n  account: authorization\n  routes:\n    - match: POST /orders/{order}/pay\n"
	const labels = "      labels:\n        order: path:order\n"
	const pays = "      pays:\n        order: path:order\n        lookup: get  /orders/{order}\n"
	for options, want := range map[string][2]string{
		labels + "      once_per: order\n":                                     {":8:", "once_per: {label: order, across_accounts: true}"},
		labels + "      once_per: cart\n":                                      {":8:", `no label "cart"`},
		labels + "        user: header:Cookie\n":                               {":8:", "credentials"},
		labels + "      once_per:\n        label: order\n        across: true": {":10:", `unknown setting "across"`},
		labels + "      once_per: [order]\n":                                   {":8:", "expected a single value"},
		"      pays:\n        order: path:order\n        prof: true":           {":8:", `unknown setting "prof"`},
		"      pays: order\n":                                                  {":6:", "expected a block"},
		pays + "        paid: [True]\n        unpaid: ['true']":                {":10:", `"true" is also listed in paid`},
		pays + "        paid: [~]\n        unpaid: [null]":                     {":10:", `"null" is also listed in paid`},
		pays + "        paid: captured":                                        {":9:", "expected a list"},
		"      labels: order\n":                                                {":6:", "expected a block"},
	} {
		_, err := LoadGateway(gatewayDefaults(write(t, start+options)), none)
		if err == nil || !strings.Contains(err.Error(), want[0]) || !strings.Contains(err.Error(), want[1]) {
			t.Errorf("%s: got %v, want %q", options, err, want)
		}
	}
}

func TestNullIsAStatusOfPays(t *testing.T) {
	_, settings, err := CheckBlock(write(t, "gateway: {upstream: 'http://127.0.0.1:1', account: single, routes: [{match: POST /pay, "+
		"pays: {order: body:/id, lookup: 'GET /orders/{order}', paid: [true], unpaid: [false, null]}}]}"))
	if err != nil {
		t.Fatal(err)
	}
	if status, err := settings.Policies[0].OrderStatus([]byte(`{"status":null}`)); status != "unpaid" {
		t.Errorf("got %q, %v", status, err)
	}
}
