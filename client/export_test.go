package client

// The limits of a lane, for tests.
const (
	BusyCalls     = busyCalls
	MaxGatherTime = maxGatherTime
)

// ForgetWarnings lets the process repeat the warnings that it logs only once.
func ForgetWarnings() {
	warnedSteps.Lock()
	defer warnedSteps.Unlock()
	clear(warnedSteps.names)
}
