//go:build e2e && linux

package monitoring

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

const (
	alertsFile     = "../../deploy/alerts.yaml"
	alertCasesFile = "../../deploy/alerts_test.yaml"
)

type alertRule struct {
	Alert, Expr string
	Annotations struct{ Summary, Description string }
}

func readAlerts(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	if err := yaml.Unmarshal(rig.ContentOf(t, alertsFile), &file); err != nil {
		t.Fatal(err)
	}
	for _, group := range file.Groups {
		rules = append(rules, group.Rules...)
	}
	return rules
}

// TestAlertsFire runs the cases against the rules without their descriptions. promtool compares all annotations, so each
// case would otherwise have to repeat one.
func TestAlertsFire(t *testing.T) {
	testenv.Programs(t, "promtool")
	t.Parallel()
	description := regexp.MustCompile(`(?m)^ {10}description: .*\n(?: {12}.*\n)*`)
	dir := t.TempDir()
	for _, path := range []string{alertsFile, alertCasesFile} {
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(path)), description.ReplaceAll(rig.ContentOf(t, path), nil), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{{"check", "rules", alertsFile}, {"test", "rules", filepath.Join(dir, filepath.Base(alertCasesFile))}} {
		if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	}
}

// TestAlertsAreComplete checks that each alert has its texts, a case that fires it, and one that does not.
func TestAlertsAreComplete(t *testing.T) {
	var file struct {
		Tests []struct {
			Cases []struct {
				Alertname string
				Alerts    []any `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	if err := yaml.Unmarshal(rig.ContentOf(t, alertCasesFile), &file); err != nil {
		t.Fatal(err)
	}
	fires, silent, mentioned := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, test := range file.Tests {
		for _, c := range test.Cases {
			mentioned[c.Alertname] = true
			if len(c.Alerts) > 0 {
				fires[c.Alertname] = true
			} else {
				silent[c.Alertname] = true
			}
		}
	}
	for _, name := range regexp.MustCompile(`\bOnced[A-Z]\w+`).FindAllString(string(rig.ContentOf(t, alertsFile)), -1) {
		mentioned[name] = true
	}
	for _, r := range readAlerts(t) {
		delete(mentioned, r.Alert)
		for what, ok := range map[string]bool{
			"summary":                    r.Annotations.Summary != "",
			"description":                r.Annotations.Description != "",
			"case that fires it":         fires[r.Alert],
			"case that does not fire it": silent[r.Alert],
		} {
			if !ok {
				t.Errorf("%s has no %s", r.Alert, what)
			}
		}
	}
	for name := range mentioned {
		t.Errorf("%s is mentioned or tested, but has no rule", name)
	}
}
