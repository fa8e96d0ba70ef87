package e2e

import "github.com/onced/onced/internal/seeded"

// choices makes the random decisions of tests, such as which node gets a request. It is no source of unique names,
// because every process draws the same values.
var choices = seeded.New(1)
