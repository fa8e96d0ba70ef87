package tokens

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// clusterPrefix begins the tokens that the cluster stores. A node that is cut off can thus still refuse all others.
const clusterPrefix = Prefix + "c_"

// NewForCluster returns a token with 256 bits of entropy, for the cluster to store.
func NewForCluster() string { return clusterPrefix + newSecret() }

// InCluster reports whether a token has the form of those from NewForCluster.
func InCluster(token string) bool {
	secret, ok := strings.CutPrefix(token, clusterPrefix)
	return ok && len(secret) == secretEncoding.EncodedLen(secretBytes) &&
		!strings.ContainsFunc(secret, func(c rune) bool { return (c < 'a' || c > 'z') && (c < '2' || c > '7') })
}

// Digest returns what the cluster stores instead of a token.
func Digest(token string) admin.TokenDigest { return sha256.Sum256([]byte(token)) }

// CredentialOf returns the credential of a token in the cluster. It ignores the roles of later releases.
func CredentialOf(t admin.APIToken) Credential {
	c := Credential{Name: t.Name, Tenant: t.Tenant}
	for _, name := range t.Roles {
		role, _ := ParseRoles(name)
		c.Roles |= role
	}
	return c
}

// Validate returns an error unless the cluster can store a token with this credential.
func (c Credential) Validate() error {
	if strings.HasPrefix(c.Name, Prefix) || strings.HasPrefix(c.Tenant, clusterPrefix) {
		return errors.New("the name or the tenant looks like a token, but the cluster stores both in plain text")
	}
	if err := checkName(c.Name); err != nil {
		return err
	}
	return checkTenant(c.Tenant, c.Roles)
}

// CheckGrant returns an error if a token with the other credential could do something that c cannot.
func (c Credential) CheckGrant(other Credential) error {
	covered := c.Roles
	if c.Roles&RoleOperator != 0 {
		covered |= RoleGateway | RoleSupport
	}
	if c.Roles&MayChooseTenant != 0 {
		covered |= RoleClient
	}
	if c.Roles&MayReadAllMetrics != 0 {
		covered |= RoleMetrics
	}
	if missing := other.Roles &^ covered; missing != 0 {
		return fmt.Errorf("a token with the roles %s cannot grant %s; use one that also has those rights, such as one with operator,admin,backup, which can grant everything", c.Roles, missing)
	}
	if service := onced.ServiceOf(other.Tenant); service != "" && c.Roles&RoleOperator == 0 {
		return fmt.Errorf("only a token with the role operator can grant access to the service %s", service)
	}
	if other.Roles&MayReadKeys != 0 && c.Roles&MayChooseTenant == 0 && c.Tenant != AllTenants && other.Tenant != c.Tenant {
		return fmt.Errorf("a token that is limited to the tenant %s cannot grant access to the tenant %s", c.Tenant, other.Tenant)
	}
	return nil
}

// ReachAllTenants are the roles that can read the responses of all tenants, whatever the tenant of their token.
const ReachAllTenants = MayChooseTenant | MayBackUp
