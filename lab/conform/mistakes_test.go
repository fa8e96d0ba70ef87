package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestMistakesCanBePlanted verifies that the clients still have the code that TestMistakes and TestMistakesInBatches change.
func TestMistakesCanBePlanted(t *testing.T) {
	for _, m := range phpMistakes() {
		t.Run(m.name, func(t *testing.T) { changedPHP(t, m.changes...) })
	}
	t.Run("Go", func(t *testing.T) { plantMistakes(t) })
}

// phpMistake is a change to the PHP client, and the failure that it must cause.
type phpMistake struct {
	name, scenario string
	rule           rule
	says           string
	changes        []string
}

func phpMistakes() []phpMistake {
	const (
		unknown   = `'outcome' => 'unknown', 'reason' => $error::class`
		account   = `['by_account' => $account === null || $lookupByAccount]`
		complete  = `$call('complete', ['token' => $token, 'response' => $response]);`
		isRecent  = ` && hrtime(true) - $sentAt < 1e9`
		askOrder  = `self::orNull($orderStatus) ?? 'unknown'`
		paidTwice = "was made twice"
	)
	return []phpMistake{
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
	}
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

// plantedMistakes has code to insert into the Go client. The variable MISTAKE selects one, so that one build is enough.
var plantedMistakes = []struct{ file, before, code string }{
	{"batch.go", "	if limit := b.lane.client.MaxResponseBytes", `
		for _, other := range b.results {
			if other.Status == result.Status && m.r.op == "reserve" {
				if planted("swapped grants") && other.Status == 201 || planted("swapped replays") && other.Status == 200 {
					result = other
				}
			}
		}`},
	{"batch.go", "		f.problem = &p", `
		if planted("new owner") {
			m.r.body = withNewOwner(m.r.body)
		}
		if planted("no cancel") {
			f.unsent = true
		}
		if planted("lost completes succeed") && m.r.op == "complete" {
			return nil
		}`},
	{"batch.go", "	return &request{", `
		for i := range calls {
			if planted("one account") {
				calls[i].ID.Tenant = "a"
			}
		}`},
	{"batch.go", "	if timeout < minCombinedTimeout", `
		if planted("no batches") {
			return nil
		}`},
}

const plantedHelpers = `package remote
import ("bytes"; "os")
func planted(name string) bool { return os.Getenv("MISTAKE") == name }
func withNewOwner(body []byte) []byte { return bytes.Replace(body, []byte("\"owner\":\""), []byte("\"owner\":\"new"), 1) }
`

// plantMistakes returns a file for go build -overlay.
func plantMistakes(t *testing.T) string {
	t.Helper()
	const remote = "../../internal/remote"
	sources := map[string]string{"planted.go": plantedHelpers}
	for _, m := range plantedMistakes {
		if sources[m.file] == "" {
			source, err := os.ReadFile(filepath.Join(remote, m.file))
			must(t, err)
			sources[m.file] = string(source)
		}
		if strings.Count(sources[m.file], m.before) != 1 {
			t.Fatalf("internal/remote/%s no longer contains %q exactly once", m.file, m.before)
		}
		sources[m.file] = strings.Replace(sources[m.file], m.before, m.code+"\n"+m.before, 1)
	}
	dir, replacements := t.TempDir(), map[string]string{}
	for name, source := range sources {
		replacements[filepath.Join(remote, name)] = filepath.Join(dir, name)
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	must(t, err)
	file := filepath.Join(dir, "overlay.json")
	must(t, os.WriteFile(file, overlay, 0o600))
	return file
}
