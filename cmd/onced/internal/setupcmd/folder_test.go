package setupcmd

import "testing"

func TestFollows(t *testing.T) {
	const a, b, c, d, x, y = "aaaaaaaa", "bbbbbbbb", "cccccccc", "dddddddd", "11111111", "22222222"
	for _, test := range []struct {
		name, id, old string
		want          bool
	}{
		{"the same cluster", a + b + c + d, a + b + c + d, true},
		{"a restore", b + c + d + x, a + b + c + d, true},
		{"a restore of a restore", c + d + x + y, a + b + c + d, true},
		{"another restore of the same cluster", b + c + d + y, b + c + d + x, true},
		{"the cluster before the restore", a + b + c + d, b + c + d + x, false},
		{"another cluster", x + y + x + y, a + b + c + d, false},
		{"no ID", "abc", a + b + c + d, false},
	} {
		if got := follows(test.id, test.old); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}
