// Package tokens creates and verifies the tokens of the HTTP API.
//
// The tokens file and the cluster contain SHA-256 digests of the tokens, not the tokens themselves. Errors name a line
// of the file by its number, so that no secret ends up in a log.
package tokens

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/usertext"
)

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._:@/-]{1,64}$`)

func checkName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%.80q is not a name; use 1 to 64 characters from A-Z a-z 0-9 . _ : @ / -", name)
	}
	return nil
}

// AllTenants is the tenant of a token whose role support is not limited to one tenant.
const AllTenants = "*"

// FallbackTenant is the default tenant of a token that was created without one.
const FallbackTenant = "default"

func checkTenant(tenant string, roles Roles) error {
	if tenant != AllTenants {
		if err := onced.CheckFullTenant(tenant); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
		switch service := onced.ServiceOf(tenant); {
		case service == "":
		case roles&^ServiceRoles != 0:
			return fmt.Errorf("the token of a private service can have only the roles %s, because the others cover all services", ServiceRoles)
		case roles&RoleGateway != 0 && onced.LocalTenant(tenant) != FallbackTenant: // So no replacement can have another one.
			return fmt.Errorf("a gateway token of %s has the tenant %[1]s/default; use only --service %[1]s", service)
		}
	} else if roles&RoleSupport == 0 || roles&RoleClient != 0 {
		return errors.New(`the tenant "*" requires the role support, without the role client; name one tenant`)
	}
	return nil
}

const (
	// Prefix begins every token, so that people and secret scanners recognize it.
	Prefix       = "onced_"
	digestPrefix = "sha256:"
)

// New creates a token with 256 bits of entropy. line is its line for the tokens file. The name, which can be empty,
// identifies the owner in the audit log.
func New(tenant string, roles Roles, name string) (token, line string, err error) {
	if err := checkTenant(tenant, roles); err != nil {
		return "", "", fmt.Errorf("tenant: %w", err)
	}
	if name != "" {
		if err := checkName(name); err != nil {
			return "", "", fmt.Errorf("name: %w", err)
		}
	}
	token = Prefix + newSecret()
	return token, Credential{Name: name, Tenant: tenant, Roles: roles}.Line(token), nil
}

// Line returns the line of the tokens file that gives a token this credential. With Creates, it needs a Name.
func (c Credential) Line(token string) string {
	line := fmt.Sprintf("%s%x %s %s %s", digestPrefix, Digest(token), c.Tenant, c.Roles, c.Name)
	if c.Creates {
		return line + " " + PrivateMark
	}
	return strings.TrimSpace(line)
}

const secretBytes = 32

// secretEncoding has only lowercase letters and digits, which can be selected with a double-click and read aloud.
var secretEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

func newSecret() string {
	secret := make([]byte, secretBytes)
	rand.Read(secret) // It never returns an error.
	return secretEncoding.EncodeToString(secret)
}

// Credential describes the owner of a token.
type Credential struct {
	Name   string // for the audit log
	Tenant string // can be AllTenants
	Roles  Roles
	// Creates means that the token's line ends with PrivateMark. Only such a token creates the private service of its tenant, so a
	// typo in the tenant of another one is refused.
	Creates bool
}

// PrivateMark can follow the name in the line of a token.
const PrivateMark = "private"

// IsConfined reports whether the token belongs to a program, which reaches only its own service.
func (c Credential) IsConfined() bool { return c.Roles&MayUseKeys != 0 && c.Roles&RoleOperator == 0 }

// DefaultTenant returns the tenant of the calls that name none.
func (c Credential) DefaultTenant() string {
	if c.Tenant == AllTenants {
		return FallbackTenant
	}
	return c.Tenant
}

// Table contains the credentials from a tokens file. It is immutable and safe for concurrent use.
type Table struct {
	credentials map[[sha256.Size]byte]Credential
}

// Len returns the number of credentials.
func (t *Table) Len() int { return len(t.credentials) }

// Credentials returns the credentials in no particular order.
func (t *Table) Credentials() []Credential { return slices.Collect(maps.Values(t.credentials)) }

// Grants returns the digest, tenant, and roles of each token, sorted. Tables with equal grants allow the same calls.
func (t *Table) Grants() (grants []string) {
	for digest, c := range t.credentials {
		grants = append(grants, fmt.Sprintf("%x %s %s", digest, c.Tenant, c.Roles))
	}
	slices.Sort(grants)
	return grants
}

// Lookup returns the credential of a token. Its duration can depend on the token's digest, but that does not help an
// attacker guess a token.
func (t *Table) Lookup(token string) (Credential, bool) {
	c, ok := t.credentials[sha256.Sum256([]byte(token))]
	return c, ok
}

// Load reads a tokens file.
func Load(path string) (*Table, error) {
	content, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	table, err := Parse(content)
	if err != nil {
		return nil, fmt.Errorf("%s:%w", path, err)
	}
	return table, nil
}

// Parse reads the content of a tokens file. Each line has the form `sha256:HEX TENANT ROLE[,ROLE...] [NAME [private]]`. Empty
// lines and comments are ignored. A file without tokens is valid, because its last token may have been
// revoked.
func Parse(content []byte) (*Table, error) {
	t := &Table{map[[sha256.Size]byte]Credential{}}
	for i, line := range usertext.Lines(content) {
		fields := fieldsOf(line)
		if len(fields) == 0 {
			continue
		}
		digest, c, err := parseLine(fields)
		if _, exists := t.credentials[digest]; exists && err == nil {
			err = errors.New("an earlier line contains the same token")
		}
		if err != nil {
			return nil, fmt.Errorf("%d: %w", i+1, err)
		}
		t.credentials[digest] = c
	}
	return t, nil
}

// fieldsOf returns the words of a line without a comment. A list of roles is one word, even with spaces.
func fieldsOf(line string) []string { return strings.Fields(spacedComma.ReplaceAllString(line, ",")) }

var spacedComma = regexp.MustCompile(`\s*,\s*`)

func parseLine(fields []string) (digest [sha256.Size]byte, c Credential, err error) {
	if strings.HasPrefix(fields[0], Prefix) {
		return digest, c, errors.New("the line contains a token; replace it with the digest, the second line of `onced token new`")
	}
	creates := len(fields) == 5 && strings.EqualFold(fields[4], PrivateMark) && onced.ServiceOf(fields[1]) != ""
	if creates {
		fields = fields[:4]
	}
	text, ok := strings.CutPrefix(strings.ToLower(fields[0]), digestPrefix)
	raw, err := hex.DecodeString(text)
	if !ok || err != nil || len(raw) != sha256.Size || len(fields) < 3 || len(fields) > 4 {
		return digest, c, fmt.Errorf("the line does not have the form %sHEX TENANT ROLE [NAME]", digestPrefix)
	}
	digest = [sha256.Size]byte(raw)
	c = Credential{Tenant: fields[1], Creates: creates}
	if c.Roles, err = ParseRoles(fields[2]); err != nil {
		return digest, c, err
	}
	if err := checkTenant(c.Tenant, c.Roles); err != nil {
		return digest, c, err
	}
	if len(fields) == 4 {
		c.Name = fields[3]
		return digest, c, checkName(c.Name)
	}
	c.Name = fmt.Sprintf("%s:%s:%x", c.Tenant, c.Roles, digest[:4])
	return digest, c, nil
}
