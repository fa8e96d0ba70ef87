// Package s3 configures the client of an S3-compatible store, for large responses and for backups.
package s3

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Config configures a bucket of an S3-compatible store.
type Config struct {
	Endpoint      string `yaml:"endpoint"`        // https://host[:port]
	Region        string `yaml:"region"`          // "" means that the client detects it
	Bucket        string `yaml:"bucket"`          // must exist
	Prefix        string `yaml:"prefix"`          // of the object names, for example onced/
	AccessKeyFile string `yaml:"access_key_file"` // contains only the ID of the access key
	SecretKeyFile string `yaml:"secret_key_file"` // contains only its secret
	PathStyle     bool   `yaml:"path_style"`      // https://host/bucket instead of https://bucket.host
}

var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)

// Check returns the first option that is invalid, and why. It does not read the files.
func (c Config) Check() (option string, err error) {
	u, err := url.Parse(c.Endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
		return "endpoint", fmt.Errorf("invalid endpoint %q: expected https://host or https://host:port without the bucket", c.Endpoint)
	}
	if !bucketName.MatchString(c.Bucket) {
		return "bucket", fmt.Errorf("invalid name %q: expected 3 to 63 characters from a-z 0-9 . -", c.Bucket)
	}
	if strings.HasPrefix(c.Prefix, "/") || strings.Contains(c.Prefix, "//") || c.Prefix != "" && !strings.HasSuffix(c.Prefix, "/") {
		return "prefix", fmt.Errorf("invalid prefix %q: expected a folder with a trailing slash, such as onced/", c.Prefix)
	}
	if c.AccessKeyFile == "" {
		return "access_key_file", errors.New("required: expected a file that contains only the key")
	}
	if c.SecretKeyFile == "" {
		return "secret_key_file", errors.New("required: expected a file that contains only the key")
	}
	return "", nil
}

// NewClient reads the keys and returns a client. It does not connect to the store.
func (c Config) NewClient() (*minio.Client, error) {
	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return nil, err
	}
	accessKey, err := readKey(c.AccessKeyFile)
	if err != nil {
		return nil, fmt.Errorf("access_key_file: %w", err)
	}
	secretKey, err := readKey(c.SecretKeyFile)
	if err != nil {
		return nil, fmt.Errorf("secret_key_file: %w", err)
	}
	lookup := minio.BucketLookupAuto
	if c.PathStyle {
		lookup = minio.BucketLookupPath
	}
	client, err := minio.New(u.Host, &minio.Options{
		Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Secure: u.Scheme == "https", Region: c.Region, BucketLookup: lookup,
	})
	if err != nil {
		return nil, fmt.Errorf("configuring the S3 client: %w", err)
	}
	return client, nil
}

// readKey reads a file that contains only a key.
func readKey(path string) (string, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	fields := strings.Fields(string(raw))
	if len(fields) != 1 {
		return "", fmt.Errorf("%s must contain only the key", path)
	}
	return fields[0], nil
}

// IsNotFound reports whether an error of the client means that an object does not exist.
func IsNotFound(err error) bool {
	return err != nil && minio.ToErrorResponse(err).Code == minio.NoSuchKey
}
