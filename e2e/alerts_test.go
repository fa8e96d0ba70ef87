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

// monitoringDocs returns the operations guide from its section about monitoring.
func monitoringDocs(t *testing.T) string {
	_, docs, _ := strings.Cut(string(contentOf(t, "../docs/operations.md")), "\n## Monitoring\n")
	return docs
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
	docs := monitoringDocs(t)
	for _, name := range regexp.MustCompile(`\bOnced[A-Z]\w+`).FindAllString(docs, -1) {
		mentioned[name] = true
	}
	for _, r := range readAlerts(t) {
		delete(mentioned, r.Alert)
		for what, ok := range map[string]bool{
			"summary":                                 r.Annotations.Summary != "",
			"case that fires it":                      fires[r.Alert],
			"case that does not fire it":              silent[r.Alert],
			"paragraph that begins with its severity": regexp.MustCompile(`#### ` + r.Alert + `\n\n(?i)` + r.Labels.Severity + `\. \S`).MatchString(docs),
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
