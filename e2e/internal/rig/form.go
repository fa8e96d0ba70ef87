//go:build e2e

package rig

// Form is the size of a test that has two. TestX runs the short form, and TestXLong, in a file with the tag long, the other.
type Form bool

// The values of Form.
const (
	Short Form = false
	Long  Form = true
)

// Pick returns the number for this form.
func (f Form) Pick(short, long int) int {
	if f == Long {
		return long
	}
	return short
}
