package s3_test

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/lab/s3test"
	"github.com/onced/onced/lab/saved"
)

func withFile(path string) s3.Config {
	return s3.Config{Endpoint: "https://store.example", Region: "r", Bucket: "bkt", CredentialsFile: path}
}

func profile(id, secret, token string) string {
	return fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\naws_session_token = %s\n", id, secret, token)
}

// write creates or overwrites a file. Its time is the given age.
func write(t *testing.T, path, text string, age time.Duration) string {
	t.Helper()
	must(t, os.WriteFile(path, []byte(text), 0o600))
	must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-age)))
	return path
}

func newFile(t *testing.T, text string) string {
	return write(t, filepath.Join(t.TempDir(), "credentials"), text, 0)
}

// wantKeys verifies the ID, the secret, and the token with which the next request is signed.
func wantKeys(t *testing.T, client *s3.Client, want string) {
	t.Helper()
	v, err := client.GetCreds()
	if got := strings.TrimSpace(v.AccessKeyID + " " + v.SecretAccessKey + " " + v.SessionToken); got != want || err != nil {
		t.Errorf("got the credentials %q and the error %v, want %q", got, err, want)
	}
}

func TestSavedFiles(t *testing.T) {
	setEnvironment(t, "other", "other", "other")
	saved.Each(t, "key", "a/b+c= # the key\n", func(t *testing.T, path string) {
		c := withFile("")
		c.AccessKeyFile, c.SecretKeyFile = path, path
		wantKeys(t, newClient(t, c), "a/b+c= a/b+c=")
	})
	const text = "# comment\n[before]\naws_session_token = no\n\n[default] ; comment\nregion = r\nAWS_ACCESS_KEY_ID=id # comment\n" +
		"  aws_secret_access_key = \"a/b+c\"\n; comment\naws_session_token = token==\n[after]\naws_access_key_id = no\n"
	saved.Each(t, "credentials", text, func(t *testing.T, path string) { wantKeys(t, newClient(t, withFile(path)), "id a/b+c token==") })
}

// TestUntidyProfiles has files that release 1.3.0 accepts.
func TestUntidyProfiles(t *testing.T) {
	for text, want := range map[string]string{
		"[other]\nregion: eu-west-1\n" + profile("a", "b", "c"):               "a b c",
		profile("a", "b", "c") + "s3 =\n  max_concurrent_requests = 20\n":     "a b c",
		profile("a", "b;#", "c\t; a note"):                                    "a b;# c",
		profile("a", "b", "; none"):                                           "a b",
		profile("a", "b", "") + "aws_session_token = c\n":                     "a b c",
		"[ profile default ]\naws_access_key_id='a'\naws_secret_access_key=b": "a b",
	} {
		wantKeys(t, newClient(t, withFile(newFile(t, text))), want)
	}
}

func TestProfile(t *testing.T) {
	t.Setenv("AWS_PROFILE", "backups")
	path := newFile(t, profile("no", "no", "no")+"[backups]\naws_access_key_id = id\naws_secret_access_key = secret\n")
	wantKeys(t, newClient(t, withFile(path)), "id secret")
}

func TestUnusableCredentials(t *testing.T) {
	setEnvironment(t, "id", "", "")
	for text, want := range map[string]string{
		"":                                                   `has no profile "default"`,
		"[prod]\naws_access_key_id = hidden\n":               "name another one in AWS_PROFILE",
		"[default]\naws_access_key_id = hidden":              "needs aws_access_key_id and aws_secret_access_key",
		"[default]\ncredential_process = hidden":             "does not use instance roles or assume a role",
		`{"AccessKeyId": "hidden"}`:                          `has no profile "default"`,
		"export AWS_ACCESS_KEY_ID=hidden":                    ": expected [default]",
		profile("a", "b", "wrapped\nhidden"):                 ": expected [default]",
		profile("a", "b", "wrapped\nhidden=="):               ": expected [default]",
		profile("a", "hidden\u200b", ""):                     ": aws_secret_access_key contains a space or a character that is not ASCII",
		profile("a", "b", "c") + profile("hidden", "e", "f"): ": the profile \"default\" has aws_access_key_id twice",
	} {
		if _, err := withFile(newFile(t, text)).NewClient(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: got the error %v, want %q", text, err, want)
		}
	}
	if _, err := withFile("").NewClient(); err == nil || !strings.Contains(err.Error(), "no credentials: ") || !strings.Contains(err.Error(), "instance roles") {
		t.Errorf("without credentials: got the error %v", err)
	}
	both := withFile("a")
	both.SecretKeyFile = "b"
	if option, _ := both.Check(); option != "credentials_file" {
		t.Errorf("two sources: got an error for %q", option)
	}
}

func TestRotation(t *testing.T) {
	setEnvironment(t, "", "", "")
	path := newFile(t, profile("id1", "secret1", "token1"))
	client := newClient(t, withFile(path))
	for _, step := range []struct{ text, want string }{
		// One value at a time, as with aws configure set.
		{profile("id2", "secret1", "token1"), "id1 secret1 token1"},
		{profile("id2", "secret2", "token1"), "id1 secret1 token1"},
		{profile("id2", "secret2", "token2"), "id2 secret2 token2"},
		// One line at a time.
		{"", "id2 secret2 token2"},
		{profile("id3", "", ""), "id2 secret2 token2"},
		{profile("id3", "secret3", ""), "id2 secret2 token2"},
		{profile("id3", "secret3", "token3"), "id3 secret3 token3"},
	} {
		write(t, path, step.text, 0)
		wantKeys(t, client, step.want)
	}
	write(t, path, profile("id3", "corrected", "token3"), time.Minute)
	wantKeys(t, client, "id3 corrected token3")
	must(t, os.Remove(path))
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	wantKeys(t, client, "id3 corrected token3")
	wantKeys(t, client, "id3 corrected token3")
	if strings.Count(logged.String(), "credentials_file is unusable") != 1 {
		t.Errorf("want one warning, got %q", &logged)
	}
}

// TestExpiredCredentials uses a store that responds as Amazon does, and accepts only one token, which must be signed.
func TestExpiredCredentials(t *testing.T) {
	setEnvironment(t, "id", "secret", "old")
	defer func(n int) { minio.MaxRetry = n }(minio.MaxRetry)
	minio.MaxRetry = 1
	var valid atomic.Value
	valid.Store("old")
	s3test.Redirect(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Amz-Security-Token") != valid.Load() || !strings.Contains(r.Header.Get("Authorization"), ";x-amz-security-token") {
			http.Error(w, "<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>", http.StatusBadRequest)
		}
	})
	wantError := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
	path := newFile(t, profile("id", "secret", "old"))
	environment, file := newClient(t, withFile("")), newClient(t, withFile(path))
	must(t, upload(t, environment))
	must(t, upload(t, file))

	valid.Store("new")
	wantError(upload(t, environment), "the temporary credentials from the environment have expired; restart with new ones, or use credentials_file")
	wantError(upload(t, file), "the temporary credentials from "+path+" have expired; write new ones to that file")
	_, err := file.StatObject(t.Context(), "bkt", "o", minio.StatObjectOptions{})
	wantError(file.Explain(err), "have expired, are wrong, or lack a permission")
	write(t, path, "[other]\n", 0)
	wantError(upload(t, file), "have expired; the file no longer has usable ones: "+path+` has no profile "default"`)
	write(t, path, profile("id2", "secret2", "new"), 0)
	must(t, upload(t, file))
}
