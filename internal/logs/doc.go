// Package logs has what a process tells its operators while it runs: the audit log, lasting problems, recent warnings,
// and summaries of repeated lines.
//
// It decides how these are kept and written. Deciding that something is a problem belongs to the package that notices it.
package logs
