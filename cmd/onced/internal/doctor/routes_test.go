package doctor

import (
	"slices"
	"testing"

	"github.com/onced/onced"
)

func TestSharedNameIsOnlyANote(t *testing.T) {
	f := healthy()
	f.Status.Routes = &onced.RouteList{Now: 1}
	pays := onced.RouteSetting{Name: onced.SettingPays, Value: onced.DescribeGuard("body:/id", onced.OrderGuard{Name: "payment"}.Guard())}
	for _, service := range []string{"a", "b"} {
		route := onced.Route{Service: service, Name: "POST /pay", Match: "POST /pay", Settings: []onced.RouteSetting{pays}}
		f.Status.Routes.Routes = append(f.Status.Routes.Routes, onced.RouteState{Route: route, ID: service, Status: onced.RouteActive})
	}
	report := Examine(f)
	noted := slices.ContainsFunc(report.Checks, func(c Check) bool { return c.Level == Note && len(c.Findings) == 1 })
	if report.Level != OK || !noted {
		t.Errorf("got %+v, want the level ok and one note", report)
	}
}
