// Package releases tests that the stored data of every release opens whole, and that a retry still matches its old
// record. docs/internals/recordings.md describes the recordings and how to add one.
package releases
