//go:build e2e && long && linux

package backup

import (
	"context"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	s3signer "github.com/minio/minio-go/v7/pkg/signer"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

const (
	seaweedBucket = "example"
	seaweedKey    = "AKIDEXAMPLE"
	seaweedSecret = "secret-of-the-example"

	seaweedSigningKey = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=" // for session tokens, in base64

	seaweedUsers = `{"identities": [{"name": "admin", "actions": ["Admin", "Read", "Write", "List"],
		"credentials": [{"accessKey": "` + seaweedKey + `", "secretKey": "` + seaweedSecret + `"}]}]}`
	seaweedRoles = `{
		"sts": {"tokenDuration": "1h", "maxSessionLength": "12h", "issuer": "test", "signingKey": "` + seaweedSigningKey + `"},
		"policy": {"defaultEffect": "Deny"},
		"policies": [{"name": "buckets", "document": {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["*"]}]}}],
		"roles": [{"roleName": "onced", "roleArn": "arn:aws:iam::role/onced", "attachedPolicies": ["buckets"],
			"trustPolicy": {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": ["sts:AssumeRole"]}]}}]}`
)

// seaweed is a SeaweedFS server with authentication and one bucket.
type seaweed struct {
	minio.Core // with the permanent key
	t          *testing.T
	dir, url   string
}

func startSeaweed(t *testing.T) *seaweed {
	t.Helper()
	if _, err := exec.LookPath("weed"); err != nil {
		t.Skip("needs weed (conda-forge package seaweedfs)")
	}
	s := &seaweed{t: t, dir: t.TempDir()}
	server := &harness.Process{Log: filepath.Join(s.dir, "log"), Env: []string{"HOME=" + s.dir}, Args: []string{
		"weed", "server", "-dir=" + s.dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-volume.max=100", "-volume.preStopSeconds=0", "-master.volumeSizeLimitMB=1024", "-s3", "-s3.port.iceberg=0",
		"-s3.config=" + s.write("users.json", seaweedUsers), "-s3.iam.config=" + s.write("roles.json", seaweedRoles),
	}}
	var addr string
	for _, flag := range []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc", "s3.port"} {
		var err error
		addr, err = harness.FreeAddr()
		s.must(err)
		_, port, _ := net.SplitHostPort(addr)
		server.Args = append(server.Args, "-"+flag+"="+port)
		t.Cleanup(func() { // SeaweedFS also listens on a Unix socket for most ports.
			sockets, _ := filepath.Glob("/tmp/seaweedfs-*-" + port + ".sock")
			for _, socket := range sockets {
				_ = os.Remove(socket)
			}
		})
	}
	if err := server.Start(); err != nil {
		t.Fatalf("starting SeaweedFS, which conda-forge has in the package seaweedfs: %v", err)
	}
	t.Cleanup(func() {
		if server.Kill(); t.Failed() {
			t.Logf("the log of SeaweedFS ends with:\n%s", server.LogTail(10))
		}
	})
	var err error
	s.url = "http://" + addr
	s.Client, err = minio.New(addr, &minio.Options{Creds: credentials.NewStaticV4(seaweedKey, seaweedSecret, "")})
	s.must(err)
	rig.Eventually(t, func() error { return s.MakeBucket(t.Context(), seaweedBucket, minio.MakeBucketOptions{}) })
	return s
}

func (s *seaweed) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// write creates or overwrites a file, and returns its path.
func (s *seaweed) write(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	s.must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// bucket returns the settings for a folder of the bucket, without credentials.
func (s *seaweed) bucket(prefix string) harness.Settings {
	return harness.Settings{"endpoint": s.url, "bucket": seaweedBucket, "prefix": prefix}
}

// bucketWithKey adds the permanent key to bucket, with the given secret.
func (s *seaweed) bucketWithKey(prefix, secret string) harness.Settings {
	settings := s.bucket(prefix)
	settings["access_key_file"], settings["secret_key_file"] = s.write("key", seaweedKey), s.write(secret, secret)
	return settings
}

// objects returns the objects in a folder.
func (s *seaweed) objects(prefix string) []minio.ObjectInfo {
	s.t.Helper()
	objects := slices.Collect(s.ListObjectsIter(s.t.Context(), seaweedBucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}))
	for _, object := range objects {
		s.must(object.Err)
	}
	return objects
}

// uploads returns the number of incomplete uploads.
func (s *seaweed) uploads(ctx context.Context) int {
	s.t.Helper()
	list, err := s.ListMultipartUploads(ctx, seaweedBucket, "", "", "", "", 100)
	s.must(err)
	return len(list.Uploads)
}

// session is a set of temporary credentials.
type session struct {
	Key    string `xml:"AssumeRoleResult>Credentials>AccessKeyId"`
	Secret string `xml:"AssumeRoleResult>Credentials>SecretAccessKey"`
	Token  string `xml:"AssumeRoleResult>Credentials>SessionToken"`
}

func (s session) file() string {
	return fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\naws_session_token = %s\n", s.Key, s.Secret, s.Token)
}

// assumeRole returns credentials from the token service of SeaweedFS.
func (s *seaweed) assumeRole() (issued session) {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost,
		s.url+"/?Action=AssumeRole&Version=2011-06-15&RoleSessionName=test&RoleArn=arn:aws:iam::role/onced", nil)
	s.must(err)
	r.Header.Set("X-Amz-Content-Sha256", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855") // of an empty body
	response, err := http.DefaultClient.Do(s3signer.SignV4STS(*r, seaweedKey, seaweedSecret, "us-east-1"))
	s.must(err)
	defer response.Body.Close()
	if err := xml.NewDecoder(response.Body).Decode(&issued); err != nil || issued.Token == "" {
		s.t.Fatalf("the token service responded with %s: %v", response.Status, err)
	}
	return issued
}

// shorten returns a session that ends after d. The token service itself issues none for less than 15 minutes.
func (s *seaweed) shorten(issued session, d time.Duration) session {
	s.t.Helper()
	key, err := base64.StdEncoding.DecodeString(seaweedSigningKey)
	s.must(err)
	token, err := jwt.ParseSigned(issued.Token, []jose.SignatureAlgorithm{jose.HS256})
	s.must(err)
	var claims map[string]any
	s.must(token.Claims(key, &claims))
	claims["exp"] = time.Now().Add(d).Unix()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: key}, nil)
	s.must(err)
	issued.Token, err = jwt.Signed(signer).Claims(claims).Serialize()
	s.must(err)
	return issued
}
