// Package terminal writes to the terminal of an operator: it shows progress, and disarms control characters.
package terminal
