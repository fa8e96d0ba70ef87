package client

import "github.com/onced/onced/internal/remote"

// The limits of a lane, for tests.
const (
	BusyCalls     = remote.BusyCalls
	MaxGatherTime = remote.MaxGatherTime
)

// ForgetWarnings lets the process repeat the warnings that it logs only once.
func ForgetWarnings() {
	warnedSteps.Lock()
	defer warnedSteps.Unlock()
	clear(warnedSteps.names)
}

// Settings returns the configuration with its defaults and the values from the environment.
func (c *Client) Settings() remote.Config { return c.cluster.Config }
