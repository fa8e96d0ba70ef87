package logs

import "context"

// ConsoleCall is the kind of a call that the console passes to the API. It travels in the context, so that no header can
// claim it.
type ConsoleCall int

// The kinds of calls.
const (
	NotConsole ConsoleCall = iota
	ConsolePage
	ConsoleSignIn
)

type consoleKey struct{}

// WithConsoleCall marks a context as that of a call from the console.
func WithConsoleCall(ctx context.Context, kind ConsoleCall) context.Context {
	return context.WithValue(ctx, consoleKey{}, kind)
}

// ConsoleCallOf returns the mark of WithConsoleCall.
func ConsoleCallOf(ctx context.Context) ConsoleCall {
	kind, _ := ctx.Value(consoleKey{}).(ConsoleCall)
	return kind
}
