package wire

import "github.com/onced/onced/internal/admin"

// TokenCreate is the body of POST /v1/tokens.
type TokenCreate struct {
	Name          string   `json:"name"`
	Roles         []string `json:"roles"`
	Tenant        string   `json:"tenant,omitempty"`
	DefaultTenant string   `json:"default_tenant,omitempty"` // for the roles that Tenant cannot limit
	ExpiresIn     string   `json:"expires_in,omitempty"`
	Private       bool     `json:"private,omitzero"` // create the private service of the tenant, unless it exists
	Token         string   `json:"token,omitempty"`  // chosen by the caller, so that the call is safe to repeat
}

// TokenCreated is the response of POST /v1/tokens.
type TokenCreated struct {
	Token   string `json:"token"`
	Warning string `json:"warning,omitempty"`
	admin.APIToken
}

// TokenRevoke is the body of POST /v1/tokens/revoke.
type TokenRevoke struct {
	Names  []string `json:"names"`
	Force  bool     `json:"force,omitzero"`
	Reason string   `json:"reason,omitempty"`
}

// TokenConfirm is the body of POST /v1/tokens/confirm.
type TokenConfirm struct {
	Names []string `json:"names,omitempty"`
	All   bool     `json:"all,omitzero"`
}
