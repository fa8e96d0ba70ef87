package fingerprint

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// hostileBodies returns media types and bodies of about 256 KiB that are expensive to compare by meaning.
func hostileBodies() map[string][2]string {
	const size, depth = 256 << 10, maxDepth - 1
	fill := func(open, unit, end string) string {
		return open + strings.TrimSuffix(strings.Repeat(unit, (size-len(open)-len(end))/len(unit)), ",") + end
	}
	var members strings.Builder
	for i := 0; members.Len() < size; i++ {
		fmt.Fprintf(&members, `,"%x":1`, i*7919%1000003)
	}
	const json, multipart = "application/json", "multipart/mixed; boundary=b"
	return map[string][2]string{
		"nested objects":            {json, fill(strings.Repeat(`{"b":`, depth)+"[", "1,", "]"+strings.Repeat(`,"a":1}`, depth))},
		"nested arrays":             {json, fill(strings.Repeat("[", depth), "[],", strings.Repeat("]", depth))},
		"many small nestings":       {json, fill("[", strings.Repeat(`{"a":`, 20)+"1"+strings.Repeat("}", 20)+",", "]")},
		"many members":              {json, "{" + members.String()[1:] + "}"},
		"many repeated members":     {json, fill("{", `"":1,`, "}")},
		"many empty objects":        {json, fill("[", "{},", "]")},
		"many digits":               {json, fill("[", "1,", "]")},
		"many tens":                 {json, fill("[", "10,", "]")},
		"many large exponents":      {json, fill("[", "1e999999999999999999,", "]")},
		"one long exponent":         {json, fill("1e", "9", "9")},
		"many strings":              {json, fill("[", `"",`, "]")},
		"many escapes":              {json, fill("[", `"\n",`, "]")},
		"one long escape":           {json, fill(`"`, `\n`, `"`)},
		"one long string":           {json, fill(`"`, `abcd`, `"`)},
		"many parts":                {multipart, fill("--b\r\n", "\r\n\r\n--b\r\n", "\r\n\r\n--b--")},
		"many headers of a part":    {multipart, fill("--b\r\n", "a:\r\n", "\r\n\r\n--b--")},
		"many headers, in capitals": {multipart, fill("--b\r\n", "A:\r\n", "\r\n\r\n--b--")},
	}
}

// TestMemoryIsProportionalToTheBody matters because the gateway limits only the total size of all bodies.
func TestMemoryIsProportionalToTheBody(t *testing.T) {
	t.Run("ignore_fields", func(t *testing.T) { checkMemory(t, Options{IgnoreFields: []string{"/x/y", "/5"}}) })
	t.Run("by value", func(t *testing.T) { checkMemory(t, Options{JSONByValue: true}) })
	t.Run("only_fields", func(t *testing.T) { checkMemory(t, Options{OnlyFields: []string{"/b", "/b/b", "/5"}}) })
}

func checkMemory(t *testing.T, o Options) {
	d := digester(t, o)
	for name, body := range hostileBodies() {
		r := req(body[0], body[1])
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		d.Sum(r)
		runtime.ReadMemStats(&after)
		factor := float64(after.TotalAlloc-before.TotalAlloc) / float64(len(r.Body))
		t.Logf("%s: %.1f", name, factor)
		if factor > 16 {
			t.Errorf("%s: allocated %.1f times the size of the body", name, factor)
		}
	}
}

func BenchmarkHostileBodies(b *testing.B) {
	d := digester(b, Options{})
	for name, body := range hostileBodies() {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for r := req(body[0], body[1]); b.Loop(); {
				d.Sum(r)
			}
		})
	}
}
