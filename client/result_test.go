package client

import (
	"log/slog"
	"math/big"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestOnceWarnsOfUncomparedFields(t *testing.T) {
	type payout struct {
		Amount int
		iban   string
	}
	type message struct { // as protoc generates it
		sizeCache int32
		Payout    *payout
	}
	type harmless struct {
		*harmless
		sync.Mutex
		At    time.Time
		Sum   *big.Int
		Trace payout `json:"-"`
	}
	hidden := payout{1, "DE01"}
	cycle := &harmless{At: time.Now(), Sum: big.NewInt(1), Trace: hidden}
	cycle.harmless = cycle
	cycle.Lock()
	defer cycle.Unlock()

	for name, c := range map[string]struct {
		request any
		want    string
	}{
		"unexported": {hidden, "field=client.payout.iban"},
		"nested":     {map[string]any{"all": []message{{1, &hidden}}}, "field=client.payout.iban"},
		"unset":      {payout{Amount: 1}, ""},
		"protobuf":   {&message{sizeCache: 1}, ""},
		"harmless":   {cycle, ""},
		"none":       {nil, ""},
	} {
		warnedFields.Clear()
		var log strings.Builder
		options := &OnceOptions[int]{Request: c.request, Logger: slog.New(slog.NewTextHandler(&log, nil))}
		for range 2 {
			if _, err := options.newTask(nil, "key"); err != nil {
				t.Fatal(err)
			}
		}
		got := strings.Join(regexp.MustCompile(`field=.*`).FindAllString(log.String(), -1), " ")
		if got != c.want || strings.Contains(log.String(), hidden.iban) {
			t.Errorf("%s: got the log %q, want %q", name, log.String(), c.want)
		}
	}
}
