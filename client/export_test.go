package client

// The limits of a lane, for tests.
const (
	MaxInFlight   = maxInFlight
	MaxGatherTime = maxGatherTime
)
