//go:build !linux && !darwin

package disk

import "io/fs"

// No release is built for other systems. These functions let the libraries compile there.

func ownerOf(fs.FileInfo) int { return -1 }
func may(string, int) bool    { return false }
func outOfInodes(string) bool { return false }
func openFilesLimit() string  { return "" }
