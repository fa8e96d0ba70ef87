// Package usertext reads what people save or type: text files, secrets, durations, sizes, and times. It is the only reader
// of each, so that flags, files, and the API accept the same forms.
package usertext
