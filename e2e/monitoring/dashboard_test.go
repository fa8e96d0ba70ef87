//go:build e2e && linux

package monitoring

import (
	"encoding/json"
	"image"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// dashboard contains the parts of Grafana's format that the tests check.
type dashboard struct {
	UID, Title    string
	SchemaVersion int
	Templating    struct{ List []dashboardVariable }
	Panels        []struct {
		ID                       int
		Type, Title, Description string
		Datasource               struct{ UID string }
		GridPos                  struct{ X, Y, W, H int }
		FieldConfig              struct{ Defaults struct{ Unit string } }
		Targets                  []struct {
			RefID, Expr, LegendFormat string
			Exemplar                  bool
		}
	}
}

type dashboardVariable struct{ Name, Type, Query string }

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	if err := json.Unmarshal(rig.ContentOf(t, "../../deploy/dashboard.json"), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestDashboard checks the structure of the dashboard. TestPrometheus runs its queries.
func TestDashboard(t *testing.T) {
	d := readDashboard(t)
	if d.UID == "" || d.Title == "" || d.SchemaVersion == 0 || len(d.Panels) == 0 {
		t.Error("the dashboard needs a uid, a title, a schemaVersion, and panels")
	}
	want := []dashboardVariable{{"datasource", "datasource", "prometheus"}, {"namespace", "query", "label_values(onced_ready, namespace)"}}
	if !slices.Equal(d.Templating.List, want) {
		t.Errorf("got the variables %v, but the panels need %v", d.Templating.List, want)
	}
	const columns = 24
	ids, areas := map[int]bool{0: true}, []image.Rectangle{}
	for _, p := range d.Panels {
		require := func(ok bool, what string) {
			if !ok {
				t.Errorf("panel %d (%s) needs %s", p.ID, p.Title, what)
			}
		}
		area := image.Rect(0, 0, p.GridPos.W, p.GridPos.H).Add(image.Pt(p.GridPos.X, p.GridPos.Y))
		require(!ids[p.ID] && p.Title != "", "a title and a unique ID")
		require(!area.Empty() && area.Max.X <= columns && !slices.ContainsFunc(areas, area.Overlaps), "a free place in the grid")
		ids[p.ID], areas = true, append(areas, area)
		if p.Type == "row" {
			continue
		}
		require(p.Type == "stat" || p.Type == "timeseries", "the type stat or timeseries")
		require(p.Description != "" && p.FieldConfig.Defaults.Unit != "" && len(p.Targets) > 0, "a description, a unit, and a query")
		require(p.Datasource.UID == "${datasource}", "the selected data source")
		refs := map[string]bool{"": true}
		for _, q := range p.Targets {
			require(!refs[q.RefID] && q.LegendFormat != "", "a legend and a unique refId for each query")
			refs[q.RefID] = true
			for _, selector := range metricSelector.FindAllString(q.Expr, -1) {
				require(strings.Contains(selector, `namespace=~"$namespace"`), "the selected namespace in "+selector)
			}
		}
	}
}
