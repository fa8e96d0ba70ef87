package server

import (
	"strings"
	"testing"

	"github.com/onced/onced/cmd/onced/internal/config"
)

func TestCacheSize(t *testing.T) {
	for _, c := range []struct {
		setting      config.Bytes
		memory, want int64
	}{
		{0, 512 << 20, 128 << 20}, {0, 16 << 30, 4 << 30}, {0, 32 << 20, 16 << 20}, {0, 0, 1 << 30},
		{256 << 20, 512 << 20, 256 << 20}, {8 << 30, 0, 8 << 30},
	} {
		if got, err := cacheSize(c.setting, c.memory); got != c.want || err != nil {
			t.Errorf("the setting %s with %d bytes of memory: got %d, %v, want %d", c.setting, c.memory, got, err, c.want)
		}
	}
	if _, err := cacheSize(1<<30, 512<<20); err == nil || !strings.Contains(err.Error(), "use at most 256MiB") {
		t.Errorf("a cache larger than the memory: %v", err)
	}
}
