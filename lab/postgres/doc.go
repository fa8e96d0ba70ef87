// Package postgres starts a PostgreSQL server for a test.
package postgres
