package importer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/gateway/routes"
)

func gatewayOf(t *testing.T, tenant string, list ...routes.Route) Target {
	t.Helper()
	s, err := routes.Compile(routes.Config{Upstream: "http://payments:3000", Tenant: tenant, Routes: list}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return Target{Gateway: s, Defaults: Request{Account: "acme"}}
}

// describeLabels returns the labels and guards of the only row of a file, what it lacks, or its error.
func describeLabels(t *testing.T, target Target, text string) (result string) {
	t.Helper()
	file, _ := OpenFile(t.Context(), "-", strings.NewReader(text))
	defer file.Close()
	err := (&CSV{File: file, Table: Table{Target: target}}).Read(t.Context(), "", func(p Page) error {
		switch e := p.Entries[0]; {
		case e.Err != nil:
			return e.Err
		case e.Item.Subject != nil:
			result = fmt.Sprint(e.Item.Subject.Labels, e.Item.Subject.Guards(), " declined: ", e.Item.Declined)
		default:
			result = fmt.Sprint("no labels ", e.Unguarded)
		}
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return result
}

func TestLabels(t *testing.T) {
	labels := func(name, source string) map[string]string { return map[string]string{name: source} }
	order := &routes.Guard{Label: "order"}
	pays := func(lookup string, parts ...string) *routes.Pays { return &routes.Pays{Order: parts, Lookup: lookup} }
	charge := routes.Route{Match: "POST /charge", Labels: labels("order", "body:/order"), OncePer: order}
	shop := gatewayOf(t, "header:X-Shop", charge,
		routes.Route{Match: "POST /orders/{order:int}/pay", Labels: map[string]string{"order": "path:order", "customerId": "body:/customer"}, OncePer: order},
		routes.Route{Match: "POST /query", Labels: labels("order", "query:id"), OncePer: order},
		routes.Route{Match: "POST /refund", Labels: labels("order", "body:/order"), OneAtATime: order},
		routes.Route{Match: "POST /cancel", Labels: labels("order", "body:/order"), OneAtATime: &routes.Guard{Label: "order", Name: "POST /charge"}},
		routes.Route{Match: "POST /withdraw", Labels: labels("account", "body:/from"), OncePer: &routes.Guard{Label: "account"}},
		routes.Route{Match: "POST /both/{id}", Labels: map[string]string{"id": "path:id", "order": "body:/order"}, OncePer: order},
		routes.Route{Match: "POST /plain"})
	payments := gatewayOf(t, "header:X-Shop",
		routes.Route{Match: "POST /one", Labels: labels("invoice", "body:/id"), Pays: pays("GET /o/{order}", "body:/id")})
	parts := gatewayOf(t, "header:X-Shop",
		routes.Route{Match: "POST /parts", Pays: pays("GET /o/{body:/id}", "header:X-Shop", "body:/id")})
	const paid = "declined: false"
	for _, c := range []struct {
		target                      Target
		path, status, columns, want string
	}{
		{shop, "/charge", "201", "order=A-1", "map[order:A-1] [{order POST /charge false}] " + paid},
		{shop, "/charge", "201", " Order = A-1 ", "map[order:A-1]"},
		{shop, "/charge", "402", "order=A-1", "declined: true"},
		{shop, "/charge", "408", "order=A-1", paid},
		{shop, "/charge", "500", "order=A-1", paid},
		{shop, "/charge", "pending", "order=A-1", paid},
		{shop, "/charge", "201", "order_id=A-1", "no labels [{POST /charge a valid value in the column order 1}]"},
		{shop, "/charge", "201", "order=", "the column order"},
		{shop, "/charge", "201", "order=undefined", "the column order"},
		{shop, "/charge", "402", "id=1", "no labels []"},
		{shop, "/charge", "201", "order=1.23E+15", "a spreadsheet"},
		{shop, "/charge", "201", `order="1,042"`, "grouped the digits"},
		{shop, "/charge", "201", "order=20\u00a0001\u00a0044", "grouped the digits"},
		{shop, "/charge", "201", `order="1.042"`, "map[order:1.042]"},
		{shop, "/charge", "201", "order=A\u200b1", "U+200B"},
		{shop, "/orders/007/pay", "201", "customer_id=c", "map[customerId:c order:7] [{order POST /orders/{}/pay false}]"},
		{shop, "/orders/7/pay", "201", "order=007", "map[order:7]"},
		{shop, "/orders/7/pay", "201", "order=8", `the label order is "8", but the request's`},
		{shop, "/query?id=a%20b", "201", "id=1", "map[order:a b]"},
		{shop, "/query", "201", "id=1", "the column order"},
		{shop, "/refund", "pending", "order=1", "[{order POST /refund false}]"},
		{shop, "/refund", "pending", "id=1", "the column order"},
		{shop, "/refund", "201", "id=1", "no labels []"},
		{shop, "/cancel", "201", "id=1", "the column order"},
		{shop, "/withdraw", "201", "account=acme", "the column label.account"},
		{shop, "/withdraw", "201", "label.account=DE1", "map[account:DE1]"},
		{shop, "/both/1", "201", "id=1", "no labels [{POST /both/{id}"}, // With some labels, a later import could not add the guard.
		{shop, "/plain", "201", "order=1", "no labels []"},
		{shop, "", "201", "order=1", "no labels [{POST /charge the columns method and path"},
		{gatewayOf(t, "single", charge), "", "201", "order=1", "map[order:1]"},
		{payments, "/one", "201", "invoice=1", "map[invoice:1 order:1] [{order pays:payment true}]"},
		{payments, "/one", "201", "order=1", "map[invoice:1 order:1]"},
		{parts, "/parts", "201", "order.2=a/b", "map[order:acme/a%2Fb order.1:acme order.2:a/b] [{order pays:payment true}]"},
		{parts, "/parts", "201", "order=1", "the column order.2"},
	} {
		name, value, _ := strings.Cut(c.columns, "=")
		text := fmt.Sprintf("key,response,status,method,path,%s\nk,{},%s,POST,%s,%s\n", name, c.status, c.path, value)
		if got := describeLabels(t, c.target, text); !strings.Contains(got, c.want) {
			t.Errorf("%s, %s, %s: got %s, want %s", c.path, c.status, c.columns, got, c.want)
		}
	}
}

func TestLabelsOfRedisKey(t *testing.T) {
	pattern, _ := ParsePattern("idem:{method}:{path}:{key}")
	r := Redis{Pattern: pattern, Target: gatewayOf(t, "single",
		routes.Route{Match: "POST /orders/{id}", Labels: map[string]string{"order": "path:id"}, OncePer: &routes.Guard{Label: "order"}})}
	var e Entry
	if err := r.convert(&e, "idem:POST:/orders/7:k", []byte("[{},201]"), 0); err != nil || !e.Item.Subject.HasLabel("order", "7") {
		t.Errorf("got %+v, %v", e, err)
	}
}

// TestOtherColumns verifies that a column is ignored, unless it could have what the import would otherwise assume.
func TestOtherColumns(t *testing.T) {
	middleware, single := Target{Defaults: Request{Account: "acme"}, HasScope: true}, gatewayOf(t, "single", routes.Route{Match: "POST /charge"})
	for _, c := range []struct {
		target           Target
		columns, refused string // refused is the column that one of them could be
	}{
		{middleware, "id,updated_at,locked_at,user_agent,payment_method,currency_code,request_body,request_hash", ""},
		{middleware, "User ID", "account"},
		{middleware, "tenant", "account"},
		{middleware, "account,user_id", ""},
		{single, "user_id,namespace", ""},
		{middleware, "namespace", "scope"},
		{middleware, "response_code", "status"},
		{middleware, "status,state", "status"},
		{middleware, "idempotency_key", "key"},
		{single, "request_path", "path"},
		{single, "httpMethod", "method"},
		{single, "valid_until", "expires_at"},
	} {
		got := describeLabels(t, c.target, "key,response,"+c.columns+"\nk,,"+strings.Repeat(",", strings.Count(c.columns, ",")))
		if c.refused == "" && got != "no labels []" || c.refused != "" && !strings.Contains(got, "from the column "+c.refused+";") {
			t.Errorf("%s: got %s", c.columns, got)
		}
	}
}
