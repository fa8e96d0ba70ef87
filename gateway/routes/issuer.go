package routes

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/gateway/internal/issuers"
)

// The issuers are not part of a route's identity (identity.go), because no change of them hides a key: the gateway looks
// under all issuers that have live keys.

// maxIssuers limits jwt_issuer. Each issuer costs a read for every new key.
const maxIssuers = 16

var joinedURLs = regexp.MustCompile(`[, ]https?://|https?://\S+, `)

// parseIssuers returns the issuers in Config.JWTIssuer, which has one on each line.
func parseIssuers(text string) ([]string, error) {
	if text == "" {
		return nil, nil
	}
	list := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(list) > maxIssuers {
		return nil, fmt.Errorf("the list has %d issuers: expected at most %d, which all have the same accounts", len(list), maxIssuers)
	}
	if slices.Contains(list, "") {
		return nil, errors.New("an issuer is empty: expected the iss of the tokens, or a list of them")
	}
	if joinedURLs.MatchString(text) {
		return nil, errors.New("an issuer contains several URLs: expected a list in brackets, such as [https://a.example, https://b.example]")
	}
	return list, nil
}

// UnmarshalYAML refuses the old names of options, and accepts a list for jwt_issuer. It takes a function instead of a
// yaml.Node, because decoding a node would not reject unknown options.
func (c *Config) UnmarshalYAML(unmarshal func(any) error) error {
	var block struct {
		Issuer   yamlNode            `yaml:"jwt_issuer"`
		Audience *string             `yaml:"jwt_audience"`
		Others   map[string]yamlNode `yaml:",inline"`
	}
	_ = unmarshal(&block) // The second call reports the errors.
	if node := block.Issuer.node; node != nil && node.Kind == yaml.SequenceNode {
		var list []string
		if err := node.Decode(&list); err != nil {
			return err
		}
		written := *node
		defer func() { *node = written }()
		node.Kind, node.Tag, node.Value, node.Content = yaml.ScalarNode, "!!str", strings.Join(list, "\n")+"\n", nil
	}
	if err := c.unmarshalOptions(unmarshal); err != nil {
		return err
	}
	if strings.HasPrefix(c.Tenant, "jwt:") && block.Audience == nil { // Only the file tells a missing option from "".
		var names yamlBlock
		_ = unmarshal(&names) // It has succeeded above.
		return errorAt(names.line("account"), "account: %s requires jwt_audience, or a token for another application would get stored responses; "+
			`set it to the aud of your tokens, or to "" if the issuer serves only this service`, c.Tenant)
	}
	return nil
}

// yamlNode refers to a node of the document that is being decoded.
type yamlNode struct{ node *yaml.Node }

// UnmarshalYAML implements yaml.Unmarshaler.
func (n *yamlNode) UnmarshalYAML(node *yaml.Node) error {
	n.node = node
	return nil
}

// Issuers returns those in jwt_issuer, which have the same accounts. New keys are stored under the first. The caller must not
// modify the list.
func (a Account) Issuers() []string {
	if a.tokens == nil {
		return nil
	}
	return a.tokens.issuers
}

// Registry returns the issuers that have live keys. The account must come from a token.
func (a Account) Registry() *issuers.Registry { return a.tokens.registry }

// Under returns a caller as if its token had another issuer. The account must come from a token.
func (a Account) Under(issuer string, c Caller) Caller { return a.tokens.caller(issuer, c.Name) }
