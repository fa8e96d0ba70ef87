package onced

// PurgeStatus says which nodes may still have the bytes of erased content in their files.
type PurgeStatus struct {
	Pending []PendingPurge `json:"pending"` // empty if the bytes have left all nodes
}

// PendingPurge is a node that has not finished a purge. It continues by itself, also after a restart.
type PendingPurge struct {
	Node   string `json:"node"`
	Down   bool   `json:"down,omitempty"`  // it does not respond
	Stuck  bool   `json:"stuck,omitempty"` // it cannot finish until an operator does what Reason says
	Reason string `json:"reason"`          // what it is doing, or waiting for
}

// Working reports whether the node will finish without help, so that it is worth waiting for.
func (p PendingPurge) Working() bool { return !p.Down && !p.Stuck }
