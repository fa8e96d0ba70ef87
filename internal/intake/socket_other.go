//go:build !linux && !darwin

package intake

func hasEnded(int) bool { return false }
