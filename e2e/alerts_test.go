//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/lab/testenv"
)

const (
	alertsFile     = "../deploy/alerts.yaml"
	alertCasesFile = "../deploy/alerts_test.yaml"
)

type alertRule struct {
	Alert, Expr string
	Labels      struct{ Severity string }
	Annotations struct{ Summary string }
}

func contentOf(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func readAlerts(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	if err := yaml.Unmarshal(contentOf(t, alertsFile), &file); err != nil {
		t.Fatal(err)
	}
	for _, group := range file.Groups {
		rules = append(rules, group.Rules...)
	}
	return rules
}

func TestAlertsFire(t *testing.T) {
	testenv.Programs(t, "promtool")
	t.Parallel()
	if out, err := exec.Command("promtool", "test", "rules", alertCasesFile).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestAlertsAreComplete checks that each alert has a paragraph, a case that fires it, and one that does not.
func TestAlertsAreComplete(t *testing.T) {
	var file struct {
		Tests []struct {
			Cases []struct {
				Alertname string
				Alerts    []any `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	if err := yaml.Unmarshal(contentOf(t, alertCasesFile), &file); err != nil {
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
	docs := string(contentOf(t, "../docs/alerts.md"))
	for _, name := range regexp.MustCompile(`\bOnced[A-Z]\w+`).FindAllString(docs, -1) {
		mentioned[name] = true
	}
	for _, r := range readAlerts(t) {
		delete(mentioned, r.Alert)
		_, section, _ := strings.Cut(strings.ToLower(docs), "\n## "+r.Labels.Severity+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		for what, ok := range map[string]bool{
			"summary":                      r.Annotations.Summary != "",
			"case that fires it":           fires[r.Alert],
			"case that does not fire it":   silent[r.Alert],
			"paragraph under its severity": regexp.MustCompile(`(?i)\n### ` + r.Alert + `\n\n[^#\n]`).MatchString(section),
		} {
			if !ok {
				t.Errorf("%s has no %s", r.Alert, what)
			}
		}
	}
	for name := range mentioned {
		t.Errorf("%s is documented or tested, but has no rule", name)
	}
}
