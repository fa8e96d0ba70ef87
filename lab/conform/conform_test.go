package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func long(t *testing.T, programs ...string) {
	t.Helper()
	if os.Getenv("ONCED_LONG") == "" {
		testenv.NotInThisRun(t, "the check conform runs this test with ONCED_LONG=1")
	}
	testenv.Programs(t, programs...)
	t.Parallel()
}

// conform tests a client, and returns the output and whether the client has passed.
func conform(t *testing.T, patience time.Duration, filter string, command ...string) (string, bool) {
	t.Helper()
	return runLab(t, &lab{command: command, patience: patience}, filter)
}

func runLab(t *testing.T, l *lab, filter string) (string, bool) {
	t.Helper()
	var out strings.Builder
	l.dir = t.TempDir()
	err := l.test(t.Context(), regexp.MustCompile(filter), &out)
	if !errors.Is(err, errFailed) {
		must(t, err)
	}
	t.Log(out.String())
	return out.String(), err == nil
}

// changedPHP returns the command for a copy of the PHP client, given pairs of an old and a new text.
func changedPHP(t *testing.T, changes ...string) []string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("../../examples/php")))
	file := filepath.Join(dir, "Onced.php")
	source, err := os.ReadFile(file)
	must(t, err)
	for i := 0; i < len(changes); i += 2 {
		if !strings.Contains(string(source), changes[i]) {
			t.Fatalf("Onced.php no longer contains %s", changes[i])
		}
	}
	must(t, os.WriteFile(file, []byte(strings.NewReplacer(changes...).Replace(string(source))), 0o600))
	return []string{"php", filepath.Join(dir, "driver.php")}
}

func TestClients(t *testing.T) {
	const target = "../../clients/java/target/"
	for program, command := range map[string][]string{
		"php":     {"php", "../../examples/php/driver.php"},
		"node":    {"node", "drivers/driver.cjs"},
		"python3": {"env", "PYTHONPATH=../../clients/python", "python3", "-B", "drivers/driver.py"},
		"java": {"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
			"-cp", target + "classes:" + target + "test-classes:" + target + "dependency/*", "io.github.onced.Driver"},
	} {
		t.Run(program, func(t *testing.T) {
			long(t, program)
			if _, err := os.Stat(target + "dependency"); program == "java" && err != nil {
				t.Skip("needs mvn package in clients/java (Debian package maven)")
			}
			out, passed := conform(t, patience, "", command...)
			if program == "python3" { // Its once returns a result that it is still trying to store in the background.
				if !strings.Contains(out, "has not stored") || !strings.Contains(out, " 1 failed, 0 not run") {
					t.Error("want only the known failure of the scenario unstored")
				}
			} else if !passed {
				t.Error("the client has failed")
			}
		})
	}
}

// TestOtherCorrectClients changes what the rules leave to the client.
func TestOtherCorrectClients(t *testing.T) {
	for name, changes := range map[string][]string{
		"patient":   {`($timeout + 5) . 's'`, `'60s', 'wait' => '2s'`, `'timeout' => 3`, `'timeout' => 90`, `10e9`, `300e9`},
		"impatient": {`($timeout + 5)`, `($timeout + 1)`, `'timeout' => 3`, `'timeout' => 1`, `10e9`, `3e9`},
		"batches": {
			`$header = [`, `[$key, $op] = explode('/', $path);
				if ($batch = $op !== 'answer') $body = ['operations' => [['op' => $op, 'key' => rawurldecode($key)] + $body]];
				$header = [`,
			`"/v1/keys/$path"`, `($batch ? '/v1/batch' : "/v1/keys/$path")`,
			`if (is_array($reply)`, `if (isset($reply['results'])) $status = ($reply = $reply['results'][0])['status'];
				if (is_array($reply)`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			long(t, "php")
			if _, passed := conform(t, patience, "", changedPHP(t, changes...)...); !passed {
				t.Error("the client has failed")
			}
		})
	}
}

func TestMistakes(t *testing.T) {
	const (
		unknown   = `'outcome' => 'unknown', 'reason' => $error::class`
		account   = `['by_account' => $account === null || $lookupByAccount]`
		complete  = `$call('complete', ['token' => $token, 'response' => $response]);`
		isRecent  = ` && hrtime(true) - $sentAt < 1e9`
		askOrder  = `self::orNull($orderStatus) ?? 'unknown'`
		paidTwice = "was made twice"
	)
	for _, m := range []struct {
		name, scenario string
		rule           rule
		says           string
		changes        []string
	}{
		{"no cluster", "other-cluster", nameCluster, paidTwice, []string{`, "Onced-Cluster: $this->clusterId"`, ``}},
		{"cluster only in reserves", "plain", nameCluster, "of every call", []string{`"Onced-Cluster:`, `isset($body['token']) ? 'A: b' : "Onced-Cluster:`}},
		{"one node", "lost-complete", repeatCall, "did not repeat", []string{`$this->nodes[] = array_shift($this->nodes);`, ``, `10e9`, `1e9`}},
		{"503 is final", "node-503", repeatCall, "did not repeat", []string{` && $status < 500`, ``}},
		{"new owner for a repeat", "lost-reserve", repeatCall, "did not repeat", []string{`array_shift($this->nodes);`,
			`array_shift($this->nodes); return $this->call($path, ['owner' => uniqid()] + $body, $account);`}},
		{"runs a replay", "replay", runAfter201, paidTwice, []string{`return self::resultOf($reply['response']);`, `return $work();`}},
		{"wrong replay", "replay", runAfter201, "not the result", []string{`self::resultOf($reply['response'])`, `$reply['response']`}},
		{"form encoding", "odd-keys", addressKey, "another payment", []string{`rawurlencode`, `urlencode`}},
		{"no fingerprint", "conflict", runAfter201, "another payment", []string{`hash('sha256', $request)`, `''`}},
		{"no tenant", "accounts", addressKey, "another payment", []string{`Onced-Tenant`, `Account`}},
		{"tenant only in reserves", "accounts", addressKey, "same Onced-Tenant", []string{`if ($account !== null)`, `if ($account && isset($body['owner']))`}},
		{"replays an omitted body", "large-result", runAfter201, "not the result", []string{`resultOf($reply['response'])`, `resultOf(['body_omitted' => false])`}},
		{"never omits a body", "large-result", reportOutcome, "with body_omitted", []string{`1 << 20`, `1 << 30`, `=== 413`, `=== -1`}},
		{"releases without a response", "no-response", reportOutcome, paidTwice, []string{`'complete', ['token' => $token, ` + unknown, `'release', ['token' => $token`}},
		{"key as owner", "duplicates", runAfter201, paidTwice, []string{`bin2hex(random_bytes(16))`, `"$key-$round"`}},
		{"no advice", "conflict", runAfter201, "advice fix", []string{`$reply['detail'], $reply['retry']`, `$reply['detail'], 'same_key'`}},
		{"no cancel", "cancel", cancelReserve, "without canceling", []string{`self::orNull(fn () => $call('release', ['owner' => $owner]))`, ``, `10e9`, `1e9`}},
		{"late start", "slow-grant", timeLimit, "more than a second", []string{isRecent, ``}},
		{"start after the lease", "expired-grant", timeLimit, paidTwice, []string{isRecent, ``, `'timeout' => 3`, `'timeout' => 90`}},
		{"short timeout", "late-effect", timeLimit, "is shorter", []string{`"{$timeout}s"`, `'100ms'`}},
		{"short lease", "long-work", timeLimit, "did not renew", []string{`($timeout + 5) . 's'`, `'1s'`}},
		{"completes with 503", "503-before-pays", reportOutcome, "provider's 503", []string{unknown, `'response' => ['status' => 503]`}},
		{"replays a 503", "503-before", reportOutcome, "never made", []string{unknown, `'response' => ['status' => 503]`}},
		{"releases after 503", "503-after", reportOutcome, paidTwice, []string{`'complete', ['token' => $token, ` + unknown, `'release', ['token' => $token`}},
		{"no release", "not-executed", reportOutcome, "never made", []string{`instanceof NotExecuted`, `instanceof LogicException`}},
		{"no declines", "decline", reportOutcome, "never made", []string{`[['Onced-Outcome', 'declined']]`, `[]`}},
		{"only declines", "paid-order", reportOutcome, paidTwice, []string{`$declined($result)`, `true`}},
		{"ignores a lost complete", "unstored", storedResult, "has not stored", []string{complete, `try { ` + complete + ` } catch (OncedError) {}`, `10e9`, `1e9`}},
		{"ignores a refused complete", "expired-holder", storedResult, "not the result", []string{complete, `try { ` + complete + ` } catch (OncedError) {}`}},
		{"failed lookup", "failing-lookup", keyQuestions, paidTwice, []string{`?? ['outcome' => 'unknown']`, `?? ['outcome' => 'not_executed']`}},
		{"found decline", "found-decline", keyQuestions, "never made", []string{`$responseOf($found)`, `['headers' => []] + $responseOf($found)`}},
		{"empty lookup", "restore", byAccount, "outcome_unknown", []string{account, `new stdClass()`}},
		{"always by account", "restore-accounts", byAccount, "another payment", []string{account, `['by_account' => true]`}},
		{"failed order lookup", "failing-lookup-pays", orderQuestions, paidTwice, []string{askOrder, `self::orNull($orderStatus) ?? 'unpaid'`}},
		{"pending is unpaid", "pending-order", orderQuestions, paidTwice, []string{askOrder, `$orderStatus() === 'paid' ? 'paid' : 'unpaid'`}},
		{"reused status", "expired-question", orderQuestions, "no lookup after", []string{askOrder, `$status ??= ` + askOrder}},
		{"no pays", "restore-pays", orderQuestions, paidTwice, []string{`$pays + $answer`, `null`}},
	} {
		t.Run(m.name, func(t *testing.T) {
			command := changedPHP(t, m.changes...)
			long(t, "php")
			out, passed := conform(t, patience, "^"+m.scenario+"$", command...)
			if rule := regexp.MustCompile("Broken rule.*").FindString(out); passed || rule != m.rule.String() || !strings.Contains(out, m.says) {
				t.Errorf("want a failure with %q and %q", m.says, m.rule)
			}
		})
	}
}

func TestBrokenDrivers(t *testing.T) {
	for name, c := range map[string]struct{ script, want string }{
		"exits": {"echo no such module >&2; exit 3", `(?s)ended with "exit status 3".*no such module`},
		"hangs": {"sleep 600", "printed no line within 5s"},
		"junk":  {"echo hello; cat", `printed "hello\\n"`},
		"echo":  {"cat", "instead of a JSON object with result"},
	} {
		t.Run(name, func(t *testing.T) {
			long(t, "sh")
			out, passed := conform(t, 5*time.Second, "", "sh", "-c", c.script)
			if passed || !regexp.MustCompile(c.want).MatchString(out) || !strings.Contains(out, "0 passed, 1 failed") {
				t.Errorf("want one failure that matches %s", c.want)
			}
		})
	}
}

func TestRulesAreHeadings(t *testing.T) {
	page, err := os.ReadFile("../../docs/write-a-client.md")
	must(t, err)
	for _, heading := range headings {
		if !strings.Contains(string(page), "# "+heading+"\n") {
			t.Errorf("the page has no heading %q", heading)
		}
	}
}
