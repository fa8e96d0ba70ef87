package tokens

import (
	"regexp"

	"github.com/onced/onced/internal/usertext"
)

// FirstOperator has the rights that the role operator had in the first release.
const FirstOperator = RoleOperator | RoleAdmin | RoleBackup

// operatorLine matches a line up to the end of its roles, if they are only operator.
var operatorLine = regexp.MustCompile(`(?im)^([^\S\n]*sha256:\S+[^\S\n]+\S+[^\S\n]+)operator([^\S\n]|$)`)

// Migrate gives the operator tokens in a valid file of the first release the roles FirstOperator. It returns the new content
// and the tokens that have changed. It changes nothing in a file that the first release could not have read: that file was
// migrated before, or its operator tokens are meant to have no other roles.
func Migrate(content []byte) (migrated []byte, operators []Credential) {
	for _, line := range usertext.Lines(content) {
		fields := fieldsOf(line)
		if len(fields) == 0 {
			continue
		}
		switch _, c, _ := parseLine(fields); c.Roles {
		case RoleOperator:
			operators = append(operators, c)
		case RoleClient, RoleGateway:
		default:
			return content, nil
		}
	}
	return operatorLine.ReplaceAll(content, []byte("${1}"+FirstOperator.String()+"${2}")), operators
}
