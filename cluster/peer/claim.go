package peer

import "time"

// Claim is an attempt of another cluster to send Raft's messages to a member with this node's name.
type Claim struct {
	ClusterID string
	At        time.Time
}

// LastClaim returns the newest claim, or the zero value.
func (p *Port) LastClaim() Claim {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.claim
}

func (p *Port) noteClaim(pre preface) {
	if own := p.mux.ClusterID(); pre.kind != kindRaft || own == "" || pre.cluster == own || NodeName(pre.to) != NodeName(p.cfg.ServerID) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.claim = Claim{printable(pre.cluster), time.Now()}
}
