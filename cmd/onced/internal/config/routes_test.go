package config

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/onced/onced/gateway/routes"
)

func TestTenantSecret(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	secret := "2438faa6b6a3e7e5bdc30218a2b00803d4f5c1a64ef925c7492725b7132c230d"
	write("right", secret)
	write("wrong", secret+"0")
	tenantOf := func(s *routes.Settings, err error) string {
		if err != nil {
			return err.Error()
		}
		tenant, _ := s.Account.TenantOf("Bearer sk_1")
		return tenant
	}
	tenant := tenantOf(routes.Compile(routes.Config{Upstream: "http://payments:3000", Tenant: "authorization"}, []byte(secret)))
	for _, c := range []struct{ settings, flag, want string }{
		{"gateway_secret_file: right\ncluster_secret_file: wrong", "", tenant},
		{"cluster_secret_file: right", "", tenant},
		{"gateway_secret_file: right", "right", tenant},
		{"gateway_secret_file: missing", "right", tenant},
		{"gateway_secret_file: right", "wrong", "differs from gateway_secret_file"},
		{"cluster_secret_file: right", "wrong", "differs from cluster_secret_file"},
		{"gateway_secret_file: missing\ncluster_secret_file: wrong", "", "a copy of that file"},
		{"", "", "names none"},
	} {
		write("onced.yaml", "gateway: {upstream: 'http://payments:3000', account: authorization}\n"+c.settings)
		file, err := ReadRouteFile("onced.yaml")
		if err != nil {
			t.Fatal(err)
		}
		secret, err := file.TenantSecret(c.flag)
		got := fmt.Sprint(err)
		if err == nil {
			got = tenantOf(file.Compile(secret.Value))
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q, %q: got %s, want %s", c.settings, c.flag, got, c.want)
		}
	}
}

func TestCookieTenantsNeedTheSecret(t *testing.T) {
	file := RouteFile{gateway: routes.Config{Tenant: "cookie:sid"}}
	if _, err := file.TenantSecret(""); !strings.Contains(fmt.Sprint(err), "names none") {
		t.Errorf("got %v, want an error, because the import would derive other tenants than the gateway", err)
	}
}
