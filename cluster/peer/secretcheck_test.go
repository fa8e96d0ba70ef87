package peer

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestGuessableSecretsAreRefused(t *testing.T) {
	for _, secret := range []string{
		"",
		"onced-production",
		"changemechangeme",
		"0123456789abcdef",
		"5c1f0b6e9d3a4782", // random, but only 64 bits
		strings.Repeat("a", 64),
		strings.Repeat("0123456789abcdef", 2),
		strings.Repeat("5c1f0b6e", 8),
		"12345678901234567890123456789012",
		"00112233445566778899aabbccddeeff",
		"00112233-4455-6677-8899-aabbccddeeff",
		"00000000-0000-0000-0000-000000000000",
		"12345678-1234-1234-1234-123456789abc",
		"abcdefghijklmnopqrstuvwxyz",
		"qwertyuiopasdfghjklzxcvbnm",
		"correct horse battery staple",
		"correcthorsebatterystaple",
		"my-super-secret-cluster-key-please-change",
		"OncedProductionClusterSecret2026",
		"ONCED_PRODUCTION_CLUSTER_SECRET",
		"the secret of this cluster, long enough",
		"geheimnis-unserer-zahlungen-produktion",
		"motdepasse-du-cluster-de-production",
	} {
		err := CheckSecret([]byte(secret))
		if err == nil || !strings.Contains(err.Error(), "openssl rand -hex 32") {
			t.Errorf("%q: error %v, want one that names the command for a good secret", secret, err)
		} else if len(secret) > 0 && strings.Contains(err.Error(), secret) {
			t.Errorf("the error contains the secret: %v", err)
		}
	}
}

func TestRandomSecretsAreAccepted(t *testing.T) {
	// With its hyphens, half of this UUID is predictable.
	if err := CheckSecret([]byte("5fbcd4ca-ffcc-4c55-8880-777bbcd22222")); err != nil {
		t.Error(err)
	}
	var source *rand.ChaCha8
	random := func(n int) []byte {
		b := make([]byte, n)
		_, _ = source.Read(b) // never fails
		return b
	}
	for name, generate := range map[string]func() string{
		"openssl rand -hex 32":    func() string { return hex.EncodeToString(random(32)) },
		"openssl rand -hex 16":    func() string { return hex.EncodeToString(random(16)) },
		"openssl rand -base64 32": func() string { return base64.StdEncoding.EncodeToString(random(32)) },
		"head -c 32 /dev/urandom": func() string { return string(bytes.TrimSpace(random(32))) },
		"uuidgen": func() string {
			b := random(16)
			b[6], b[8] = b[6]&0x0F|0x40, b[8]&0x3F|0x80
			return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
		},
	} {
		t.Run(name, func(t *testing.T) {
			source = rand.NewChaCha8([32]byte{})
			for range 30_000 {
				if secret := generate(); CheckSecret([]byte(secret)) != nil {
					t.Fatalf("%q is refused", secret)
				}
			}
		})
	}
}
