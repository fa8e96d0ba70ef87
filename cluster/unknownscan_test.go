package cluster

import (
	"testing"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

func TestGroupsEndWhenTheScanBegins(t *testing.T) {
	scan := unknownScan{now: 1000, routes: map[string]admin.UnknownKeys{}}
	for _, at := range []int64{999, 1000, 1001} {
		scan.add(store.ListRow{Row: &fsm.Row{Phase: fsm.PhaseUnknown, CreatedAt: 1, ReportedUnknownAt: at}})
	}
	if got := scan.groups.List(); len(got) != 1 || got[0].Count != 2 {
		t.Errorf("got %+v, want two keys", got)
	}
}
