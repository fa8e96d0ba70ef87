package usertext

import (
	"fmt"
	"math/big"
	"regexp"
	"strings"
)

const commaProblem = "a comma can separate thousands or decimals; leave it out, or use a point for decimals"

var (
	sizeFormat = regexp.MustCompile(`^\+?(\d+(?:\.\d+)?)\s*([A-Za-z]*)$`)
	sizeUnits  = unitsByName(map[int64]string{
		1: "b byte bytes", 1e3: "kb", 1e6: "mb", 1e9: "gb", 1 << 10: "kib ki", 1 << 20: "mib mi", 1 << 30: "gib gi",
	})
)

// ParseSize parses a number of bytes such as 65536, 512KiB, 1.5 MiB, or 1MB. A kB has 1,000 bytes, and a KiB has 1,024. Its
// errors quote the text.
func ParseSize(text string) (int64, error) {
	size, problem := parseSize(strings.TrimSpace(text))
	if problem != "" {
		return 0, fmt.Errorf("invalid size %.40q: %s", text, problem)
	}
	return size, nil
}

func parseSize(text string) (size int64, problem string) {
	const expected = "expected a number of bytes with an optional unit, such as 65536, 512KiB, or 1MB"
	m := sizeFormat.FindStringSubmatch(text)
	switch {
	case strings.Contains(text, ","):
		return 0, commaProblem
	case m == nil:
		return 0, expected
	}
	number, name := m[1], strings.ToLower(m[2])
	if name == "" {
		name = "b"
	}
	switch unit := sizeUnits[name]; {
	case name == "k" || name == "m" || name == "g":
		return 0, fmt.Sprintf("programs disagree on what %s means; use %[2]sB for powers of 1,000, or %[2]siB for powers of 1,024", m[2], strings.ToUpper(name))
	case unit == 0:
		return 0, expected
	case unit == 1 && strings.Contains(number, "."):
		return 0, "a number of bytes has no decimals; leave out the point, or add a unit"
	default:
		size, ok := scale(number, unit)
		if !ok {
			return 0, "it is too large"
		}
		return size, ""
	}
}

// scale returns a decimal number times a unit, rounded down, and whether the result fits.
func scale(number string, unit int64) (int64, bool) {
	const maxDigits = 40
	if len(number) > maxDigits {
		return 0, false
	}
	whole, fraction, _ := strings.Cut(number, ".")
	n, _ := new(big.Int).SetString(whole+fraction, 10) // the callers' patterns allow only digits
	n.Mul(n, big.NewInt(unit)).Quo(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(len(fraction))), nil))
	return n.Int64(), n.IsInt64()
}
