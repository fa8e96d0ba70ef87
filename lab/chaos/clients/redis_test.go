package clients

import (
	"bufio"
	"strings"
	"testing"

	"github.com/onced/onced/lab/linear"
)

// TestRefusedRedisCommand expects that only the documented refusals count as calls without an effect.
func TestRefusedRedisCommand(t *testing.T) {
	for _, c := range []struct {
		line      string
		isRefusal bool
	}{
		{"-TRYAGAIN the cluster has no leader", true},
		{"-OOM the cluster refuses new keys, because its disks are nearly full", true},
		{"-OOM the tenant has reached its quota of 1 keys", false}, // The campaign sets no quota.
		{"-ERR syntax error", false},
	} {
		want := linear.Response{Outcome: c.line}
		if c.isRefusal {
			want = linear.Response{}
		}
		got, err := readReply(bufio.NewReader(strings.NewReader(c.line + "\r\n")))
		if err != nil || got != want {
			t.Errorf("%s: got %+v and the error %v, want %+v", c.line, got, err, want)
		}
	}
}
