package onced

// RedisReport is what a member reports about its Redis port.
type RedisReport struct {
	// Refused lists the commands that the port has refused in the last 24 hours, the most frequent first. Its length is
	// limited, so rare commands can be missing.
	Refused []RefusedCommand `json:"refused,omitempty"`
}

// RefusedCommand counts the commands of one kind that Redis would have run, but the Redis port has refused. It contains
// no keys or values.
type RefusedCommand struct {
	Tenant  string `json:"tenant"`
	Command string `json:"command"` // in upper case, such as RPUSH or SCRIPT FLUSH
	Reason  string `json:"reason"`

	ScriptSHA1 string `json:"script_sha1,omitempty"`
	Script     string `json:"script,omitempty"` // its beginning, without comments and the content of strings

	Count  uint64  `json:"count"`
	LastAt Instant `json:"last_at"`
}
