package wire

import (
	"testing"

	"github.com/onced/onced"
)

func TestRefusalsDoNotShareTheirEncoding(t *testing.T) {
	for _, reason := range []string{"overload", "overload", "disk", ""} {
		want := onced.Problem{Code: onced.CodeUnavailable, Refused: reason}
		body := EncodeProblem(&want, ProblemForm{})
		if got := DecodeProblem(body, 503); *got != want {
			t.Errorf("got %#v, want %#v", *got, want)
		}
		clear(body)
	}
}
