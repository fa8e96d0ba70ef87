// Package cache is the input of TestResultIsNotCached.
package cache

import (
	"testing"

	"github.com/onced/onced/lab/testenv"
)

func TestNothing(*testing.T) {}

func TestWithProgram(t *testing.T) { testenv.Processes(t) }
