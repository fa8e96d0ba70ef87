// Package stored has the formats that must never change, because records in the table contain them: derived keys, tags,
// the keys of steps, onced's own records, and sentences that code compares.
//
// If a result changes, a retry no longer finds its record. The encoding of rows belongs to package fsm, and the
// fingerprint to package fingerprint.
package stored
