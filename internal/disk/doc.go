// Package disk makes changes to files durable, detects damage in small files, and explains the errors of the operating
// system. It knows nothing about the layout of a data directory, which belongs to package store.
package disk
