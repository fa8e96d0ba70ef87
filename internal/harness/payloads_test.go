package harness

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"regexp"
	"testing"
)

func TestKeysAreRandomUUIDs(t *testing.T) {
	const count = 10_000
	uuid := regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	seen, ascending := map[string]bool{}, 0
	for _, d := range []Data{NewData(), NewData()} {
		for i := range count / 2 {
			key := d.Key(i)
			if !uuid.MatchString(key) || seen[key] || key != d.Key(i) {
				t.Fatalf("key %d, %s, is not a UUID, not new, or not repeatable", i, key)
			}
			seen[key] = true
			if key < d.Key(i+1) {
				ascending++
			}
		}
	}
	if ascending < 0.45*count || ascending > 0.55*count {
		t.Errorf("%d of %d keys sort before the next one, want half of them", ascending, count)
	}
}

func TestChargeIsJSONOfTheExactSize(t *testing.T) {
	d := NewData()
	for size := range 1200 {
		p := ChargeResponse(size)
		body := d.Append(nil, p, size)
		var unescaped string
		err := json.Unmarshal(append(d.Append([]byte(`"`), p.Escaped(), size), '"'), &unescaped)
		if len(body) != size || size >= 14 && !json.Valid(body) || err != nil || unescaped != string(body) {
			t.Fatalf("%d bytes: %s, escaped: %s, %v", size, body, unescaped, err)
		}
	}
}

// TestBodiesResistCompression compresses many bodies together, as a store does.
func TestBodiesResistCompression(t *testing.T) {
	for _, c := range []struct {
		pattern *Pattern
		least   float64
	}{{ChargeResponse(300), 0.33}, {ChargeResponse(3000), 0.33}, {Noise(300), 0.625}} {
		var all []byte
		for i := range 200 {
			all = Data{1}.Append(all, c.pattern, i)
		}
		var compressed bytes.Buffer
		w, _ := flate.NewWriter(&compressed, flate.BestCompression)
		w.Write(all)
		w.Close()
		if ratio := float64(compressed.Len()) / float64(len(all)); ratio < c.least {
			t.Errorf("%.30s shrinks to %.2f of its size, want at least %.2f", all, ratio, c.least)
		} else {
			t.Logf("%.2f: %s", ratio, all[:300])
		}
	}
}
