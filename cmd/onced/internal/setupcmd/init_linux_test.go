package setupcmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

const awsProfiles = `[admin]
aws_access_key_id = admin-id
aws_secret_access_key = admin-secret
[default]
aws_access_key_id = bucket-id
aws_secret_access_key = bucket-secret
`

// newStore returns the address of a store that has only the empty bucket backups, for the default profile.
func newStore(t *testing.T) string {
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !strings.Contains(r.Header.Get("Authorization"), "=bucket-id/"):
			http.Error(w, "<Error><Code>InvalidAccessKeyId</Code><Message>unknown key</Message></Error>", http.StatusForbidden)
		case r.URL.Path != "/backups/":
			http.Error(w, "<Error><Code>NoSuchBucket</Code><Message>no such bucket</Message></Error>", http.StatusNotFound)
		case r.URL.Query().Has("location"):
			fmt.Fprint(w, "<LocationConstraint/>")
		default:
			fmt.Fprint(w, "<ListBucketResult/>")
		}
	}))
	t.Cleanup(store.Close)
	return store.URL
}

func TestInitChecksBackups(t *testing.T) {
	m, store := newMachine(t), newStore(t)
	m.write("aws", awsProfiles)
	m.write("named", "[admin]\naws_access_key_id = a\naws_secret_access_key = b\n")
	m.write("wrong", strings.ReplaceAll(awsProfiles, "bucket-id", "typo"))
	m.write("nas/photos", "of another program")
	m.write("old/onced-1.backup", "of an earlier cluster")
	bucket := " --backup-bucket " + store
	for args, want := range map[string]string{
		"":                                      "choose where backups go",
		" --backup-dir backups":                 "use an absolute path",
		" --backup-dir ROOT/var/lib/onced/copy": "apart from",
		" --backup-dir ROOT/etc":                "apart from",
		" --backup-dir ROOT/nas":                "has other files",
		" --backup-dir ROOT/nas/photos":         "not a directory",
		" --backup-dir ROOT/old":                "has or had a cluster",
		bucket + "/backups --backup-credentials ROOT/named":         `has no profile "default"`,
		bucket + "/backups --backup-credentials ROOT/missing":       "no such file",
		bucket + "/backups --backup-credentials ROOT/wrong":         "check the credentials",
		bucket + "/bakups --backup-credentials ROOT/aws":            "refuses to list the bucket bakups",
		bucket + "/backups --backup-credentials ROOT/aws" + backups: "can't be used together",
	} {
		m.refuses(initNodes+args, want)
	}

	t.Setenv("AWS_PROFILE", "admin")
	out := m.must(initNodes + " --backup-bucket http://NET9:1/backups --backup-credentials ROOT/aws")
	if !strings.Contains(out, "the bucket does not respond") {
		t.Errorf("the output has no warning:\n%s", out)
	}
	m.want("setup/n2/s3-credentials", "[default]\naws_access_key_id = admin-id\n")
}

func TestInitEncrypts(t *testing.T) {
	for flag, want := range map[string]bool{"": true, " --encrypt": true, " --no-encrypt": false} {
		m := newMachine(t)
		m.must(initNodes + " --backup-dir ROOT/nas/onced/" + flag)
		m.must("install ROOT/setup/n1")
		m.want("etc/onced/onced.yaml", "backup_dir: "+m.root+"/nas/onced\n")
		if got := exists(m.root + "/etc/onced/" + keysFile); got != want || !exists(m.root+"/nas/onced") {
			t.Errorf("%q: encrypted is %t, or the directory for backups is missing", flag, got)
		}
	}
}

func TestNewKeyKeepsOldKeys(t *testing.T) {
	m := installed(t)
	old := m.read("setup/n1/" + keysFile)
	m.must("renew --new-key --setup ROOT/setup n4=NET4")
	next := m.read("setup/n4/" + keysFile)
	if !strings.HasSuffix(next, "\n"+old) || next != m.read("setup/n1/"+keysFile) {
		t.Fatalf("the keys were %q, and are %q", old, next)
	}
	m.must("install ROOT/setup/n1")
	m.write("setup/n1/"+keysFile, old)
	m.refuses("install ROOT/setup/n1 --force", "lacks the key that this node's data and backups need")
	m.refuses("renew --new-key --setup ROOT/setup", "have different files")
}
