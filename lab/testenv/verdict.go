package testenv

import (
	"fmt"
	"os"
	"sync"
	"testing"
)

// This file gives tests a third result besides passing and failing.
//
// A test under load proves something only if its faults hit: a kill must interrupt a payment, for example. If the test
// missed such a precondition and saw no violation, it is inconclusive. That blocks a release like a failure, but the test
// may be repeated. A timeout is always a failure, because the product could have caused it.

var missed struct {
	sync.Mutex
	isCounted bool     // whether RunWithVerdict runs the tests
	lines     []string // one for each precondition
}

// Inconclusive records a precondition that the test has missed. The test must go on, and look for violations.
func Inconclusive(t testing.TB, format string, args ...any) {
	t.Helper()
	reason := fmt.Sprintf(format, args...)
	t.Log("missed a precondition: " + reason)
	missed.Lock()
	defer missed.Unlock()
	if !missed.isCounted {
		t.Error("TestMain must call verdict.Run")
	}
	missed.lines = append(missed.lines, fmt.Sprintf("INCONCLUSIVE: %s: %s", t.Name(), reason))
}

// RunWithVerdict runs the tests, and exits with an error if they pass but one is inconclusive. It calls cleanUp first, which may be nil.
// scripts/gotest reads the lines that it prints in that case.
func RunWithVerdict(m *testing.M, cleanUp func()) {
	missed.isCounted = true
	code := m.Run()
	if cleanUp != nil {
		cleanUp()
	}
	if code == 0 {
		for _, line := range missed.lines {
			fmt.Println(line)
			code = 1
		}
	}
	os.Exit(code)
}
