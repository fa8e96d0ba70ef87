//go:build !linux && !darwin

package pause

func hasEnded(int) bool { return false }
