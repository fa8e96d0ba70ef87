package onced

// Diagnosis is the response of GET /v1/cluster/diagnosis.
type Diagnosis struct {
	Nodes []NodeDiagnosis `json:"nodes"` // the node that was called, followed by the others that respond to it
}

// NodeDiagnosis contains what a node has measured for onced doctor. It contains no secrets.
type NodeDiagnosis struct {
	NodeID       string        `json:"node_id"`
	ClusterID    string        `json:"cluster_id"`           // "" if the node has not found its cluster yet
	CanCreate    bool          `json:"can_create,omitempty"` // without its data, the node could take part in creating another cluster
	Version      string        `json:"version"`
	Certificates []Certificate `json:"certificates,omitempty"`
	Disk         DiskDiagnosis `json:"disk"`
	Peers        []PeerProbe   `json:"peers,omitempty"`
	Resources    Resources     `json:"resources"`
	// Settings contains the settings that should be equal on all members, by name. Secrets, tokens, and routes are
	// replaced with short digests. A setting is missing if it does not apply to the node.
	Settings map[string]string `json:"settings,omitempty"`
}

// DiskDiagnosis describes the disk of a data directory.
type DiskDiagnosis struct {
	SyncMedianMs float64 `json:"sync_median_ms"`
	SyncMaxMs    float64 `json:"sync_max_ms"`
	Error        string  `json:"error,omitempty"` // why the syncs could not be measured
	FreeBytes    uint64  `json:"free_bytes"`
	MinBytes     uint64  `json:"min_bytes"` // with less free space, the node is not ready
	TableBytes   uint64  `json:"table_bytes"`
}

// PeerProbe is the result of calling the cluster port of another node.
type PeerProbe struct {
	ID          string  `json:"id"` // the address if the name is unknown
	Address     string  `json:"address"`
	Error       string  `json:"error,omitempty"`
	RoundTripMs float64 `json:"round_trip_ms"`
	// ClockOffsetMs is how far the other node's clock is ahead. It can be off by half the round trip.
	ClockOffsetMs float64 `json:"clock_offset_ms"`
}

// Resources describes the limits of a process. A field is 0 if it is unknown.
type Resources struct {
	OpenFiles      uint64 `json:"open_files"`
	MaxOpenFiles   uint64 `json:"max_open_files"`
	MemoryBytes    uint64 `json:"memory_bytes"`     // resident
	MaxMemoryBytes uint64 `json:"max_memory_bytes"` // of the machine or the control group, whichever is less
}
