package browsertest

import "testing"

// TestRefusedCommands sends commands to two nodes, and finds them in the console of the third one.
func TestRefusedCommands(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.redis(c.Nodes[0], "RPUSH queues:default job")
	c.redis(c.Nodes[0], "RPUSH queues:default job")
	c.redis(c.Nodes[1], `EVAL "local b = ARGV[1] <b> 1 return redis.call('hset', 'private', ARGV[1], ARGV[2])" 0`)
	b.signIn(c.URLs()[2], c.operator)
	b.waitText(".refused", "RPUSH")
	b.waitText(".refused code", "local b = ARGV[1] < b > 1 return redis.call('hset', '?', ARGV[1], ARGV[2])")
	for label, want := range map[string]string{"Reason": "unsupported command", "Tenant": "acme", "Node": "n1", "Count": "2"} {
		b.waitText(`.refused tbody tr:first-child [data-label="`+label+`"]`, want)
	}
	b.screenshot("refused")
}
