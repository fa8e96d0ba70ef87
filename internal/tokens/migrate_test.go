package tokens

import (
	"strings"
	"testing"
)

func TestMigrate(t *testing.T) {
	digest := func(c string) string { return "sha256:" + strings.Repeat(c, 64) }
	a, b := digest("a"), digest("b")
	const all = "operator,admin,backup"
	for _, tc := range []struct {
		content, want string
		operators     int
	}{
		{a + " acme operator", a + " acme " + all, 1},
		{a + " operator operator operator\n", a + " operator " + all + " operator\n", 1},
		{a + " acme operator\n" + b + " acme operator\n", a + " acme " + all + "\n" + b + " acme " + all + "\n", 2},
		{"# x\r\n\t" + a + "\tacme\toperator\r\n" + b + " b gateway\r\n", "# x\r\n\t" + a + "\tacme\t" + all + "\r\n" + b + " b gateway\r\n", 1},
		{a + " operator client operator\n# " + b + " acme operator\n", "", 0},
		{a + " acme operator\n" + b + " acme backup\n", "", 0},
		{a + " acme operator\n" + b + " acme " + all + "\n", "", 0},
		{"", "", 0},
	} {
		if tc.want == "" {
			tc.want = tc.content
		}
		got, operators := Migrate([]byte(tc.content))
		if _, err := Parse(got); string(got) != tc.want || len(operators) != tc.operators || err != nil {
			t.Errorf("%q:\ngot  %q with %d operators (%v)\nwant %q with %d", tc.content, got, len(operators), err, tc.want, tc.operators)
		}
	}
}
