package tokens

import (
	"fmt"
	"slices"
	"strings"
)

// Roles is a set of roles. It determines what a token can do (docs/security.md#roles).
type Roles uint8

// The roles. A token can have several, such as RoleOperator | RoleAdmin.
const (
	RoleClient Roles = 1 << iota
	RoleGateway
	RoleOperator
	RoleAdmin
	RoleBackup
	RoleSupport
	RoleMetrics

	// AllRoles has every right. The roles support and metrics would add nothing to it.
	AllRoles = RoleClient | RoleGateway | RoleOperator | RoleAdmin | RoleBackup
	AnyRole  = AllRoles | RoleSupport | RoleMetrics
)

// Each right is the set of roles that have it.
const (
	MayUseKeys           = RoleClient | RoleGateway | RoleOperator // reserve, complete, release, renew, and read keys
	MayChooseTenant      = RoleGateway | RoleOperator              // use the other rights for every tenant
	MaySettleKeys        = RoleOperator                            // resolve and delete keys
	MayReadTenantMetrics = RoleGateway | RoleOperator | RoleAdmin  // read the parts of the status that name tenants
	MayReadRoutes        = RoleGateway | RoleOperator | RoleAdmin
	MayChangeMembers     = RoleAdmin
	MayDiagnose          = RoleAdmin
	MayBackUp            = RoleBackup
	MayCompare           = RoleOperator // compare the tables, and clear the incident
	MayImport            = RoleOperator
	MayExport            = RoleOperator | RoleBackup
	MayReadKeys          = MayUseKeys | RoleSupport
	MayReadDecisions     = RoleOperator | RoleSupport
	MayReadStatus        = AllRoles | RoleSupport
	MayReadMetrics       = AllRoles | RoleMetrics
	MayReadAllMetrics    = MayReadTenantMetrics | RoleMetrics
	MayManageTokens      = RoleAdmin
)

// ServiceRoles are the roles that a token of a private service can have.
const ServiceRoles = RoleClient | RoleGateway | RoleSupport

// ReadsAreAudited contains the roles of people. The audit log records the responses that they receive.
const ReadsAreAudited = RoleOperator | RoleSupport

var roleNames = []string{"client", "gateway", "operator", "admin", "backup", "support", "metrics"} // in the order of their bits

// ParseRoles parses a list such as "operator,admin".
func ParseRoles(text string) (Roles, error) {
	var roles Roles
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(roleNames, strings.ToLower(strings.TrimSpace(name)))
		if i < 0 {
			return 0, fmt.Errorf("%.40q is not a role: expected client, gateway, operator, admin, backup, support, or metrics, or several separated by commas", name)
		}
		roles |= 1 << i
	}
	return roles, nil
}

// String returns the names of the roles, separated by commas.
func (r Roles) String() string { return strings.Join(r.Names(), ",") }

// Names returns the names of the roles.
func (r Roles) Names() (names []string) {
	for i, name := range roleNames {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Check returns an error if none of the roles has a right.
func (r Roles) Check(right Roles) error {
	if r&right != 0 {
		return nil
	}
	return fmt.Errorf("this call requires the role %s; the token has %s", strings.Join(right.Names(), " or "), r)
}
