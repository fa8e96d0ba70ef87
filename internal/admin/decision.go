package admin

import (
	"fmt"
	"time"
)

// Sentence says who has decided what, for the error of a later call.
func (d Decision) Sentence() string {
	return fmt.Sprintf("%q %s this key at %s, with the reason %.200q", d.Who, d.Action, d.At.Time().Format(time.RFC3339), d.Reason)
}
