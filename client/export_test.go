package client

// The limits of a lane, for tests.
const (
	BusyCalls     = busyCalls
	MaxGatherTime = maxGatherTime
)
