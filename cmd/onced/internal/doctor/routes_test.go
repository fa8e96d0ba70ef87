package doctor

import (
	"slices"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

func TestSharedNameIsOnlyANote(t *testing.T) {
	f := healthy()
	f.Status.Routes = &routelist.RouteList{Now: 1}
	pays := routelist.RouteSetting{Name: routelist.SettingPays, Value: routelist.DescribeGuard("body:/id", onced.OrderGuard{Name: "payment"}.Guard())}
	for _, service := range []string{"a", "b"} {
		route := routelist.Route{Service: service, Name: "POST /pay", Match: "POST /pay", Settings: []routelist.RouteSetting{pays}}
		f.Status.Routes.Routes = append(f.Status.Routes.Routes, routelist.RouteState{Route: route, ID: service, Status: routelist.RouteActive})
	}
	report := Examine(f)
	noted := slices.ContainsFunc(report.Checks, func(c Check) bool { return c.Level == Note && len(c.Findings) == 1 })
	if report.Level != OK || !noted {
		t.Errorf("got %+v, want the level ok and one note", report)
	}
}
