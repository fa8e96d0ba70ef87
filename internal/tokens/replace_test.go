package tokens

import (
	"strings"
	"testing"

	"github.com/onced/onced/internal/admin"
)

func TestTenantWarning(t *testing.T) {
	for _, c := range []struct {
		name      string
		old, next Credential
		cure      string // "" = no warning
	}{
		{"no default tenant", Credential{Name: "old", Tenant: "shop", Roles: RoleGateway}, Credential{Name: "new", Tenant: "default", Roles: RoleGateway}, "--default-tenant"},
		{"a typo", Credential{Name: "old", Tenant: "shop", Roles: RoleGateway}, Credential{Name: "new", Tenant: "shpo", Roles: RoleGateway}, "--default-tenant"},
		{"the same tenant", Credential{Name: "old", Tenant: "shop", Roles: RoleGateway}, Credential{Name: "new", Tenant: "shop", Roles: RoleGateway}, ""},
		{"one of several roles", Credential{Name: "old", Tenant: "shop", Roles: RoleOperator | RoleAdmin}, Credential{Name: "new", Tenant: "*", Roles: RoleOperator | RoleSupport}, "--default-tenant"},
		{"* means default", Credential{Name: "old", Tenant: "*", Roles: RoleGateway | RoleSupport}, Credential{Name: "new", Tenant: "default", Roles: RoleGateway}, ""},
		{"another role", Credential{Name: "old", Tenant: "ops", Roles: RoleOperator}, Credential{Name: "new", Tenant: "default", Roles: RoleGateway}, ""},
		{"clients", Credential{Name: "old", Tenant: "shop", Roles: RoleClient}, Credential{Name: "new", Tenant: "shpo", Roles: RoleClient}, " --tenant"},
		{"from client to gateway", Credential{Name: "old", Tenant: "shop", Roles: RoleClient}, Credential{Name: "new", Tenant: "default", Roles: RoleGateway}, "--default-tenant"},
		{"a role without keys", Credential{Name: "old", Tenant: "ops", Roles: RoleAdmin}, Credential{Name: "new", Tenant: "default", Roles: RoleAdmin}, ""},
	} {
		revoked := admin.APIToken{Name: c.old.Name, Tenant: c.old.Tenant, Roles: c.old.Roles.Names(), State: admin.APITokenRevoked}
		for _, got := range []string{c.next.TenantWarning([]Credential{c.old}, nil), c.next.TenantWarning(nil, []admin.APIToken{revoked})} {
			warns := strings.Contains(got, `the token old has "shop"`) && strings.HasSuffix(got, c.cure)
			if (c.cure == "" && got != "") || (c.cure != "" && !warns) {
				t.Errorf("%s: got %q, want the cure %q", c.name, got, c.cure)
			}
		}
	}
}

func TestTenantWarningAfterRevocation(t *testing.T) {
	for _, c := range []struct {
		live, revoked, next string
		warns               bool
	}{
		{"shop", "default", "shop", false}, // The operator has followed the first warning.
		{"default", "shop", "default", true},
	} {
		cluster := []admin.APIToken{
			{Name: "live", Tenant: c.live, Roles: []string{"gateway"}, State: admin.APITokenActive},
			{Name: "revoked", Tenant: c.revoked, Roles: []string{"gateway"}, State: admin.APITokenRevoked},
		}
		if got := (Credential{Name: "new", Tenant: c.next, Roles: RoleGateway}).TenantWarning(nil, cluster); (got != "") != c.warns {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
