// Package script recognizes the Lua scripts with which applications take, extend, and release locks. The Redis port has
// no Lua interpreter. It runs such a script as the one conditional write that has the same effect.
//
// [Recognize] reduces a script to a canonical form, once, and without its arguments or any stored value. A script of this
// kind looks at one key, which can be in three states: it is missing, it has the caller's value, or it has another value.
// The form says for each state what the script writes and what it returns. So all spellings of a script have the same
// form, and the form of a script with another meaning differs:
//
//   - token.go splits the text into tokens.
//   - trace.go follows the statements for one state. expression.go and command.go reduce expressions and calls of Redis
//     to a [term].
//   - form.go collects the results, and finds the conditional write that agrees with all of them.
//   - call.go fills in the arguments of a call.
//
// Everything that this package does not fully understand is refused. The work is linear in the length of the text.
package script
