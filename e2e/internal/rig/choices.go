//go:build e2e

package rig

import "github.com/onced/onced/lab/seeds"

// Choices makes the random decisions of tests, such as which node gets a request. It is no source of unique names,
// because every process draws the same values.
var Choices = seeds.Shared(1)
