// Package s3 provides the client of an S3-compatible store, for large responses and for backups.
//
// The client connects only to the store. It never asks a metadata address or a token service for credentials.
package s3

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// Config configures a bucket of an S3-compatible store. scripts/reference copies the comments of its options to
// docs/routes.md.
type Config struct {
	// The URL of an S3-compatible store, without the bucket. Required.
	Endpoint string `yaml:"endpoint"`
	// The region of the bucket. Default: detected.
	Region string `yaml:"region"`
	// The name of an existing bucket. Required.
	Bucket string `yaml:"bucket"`
	// A folder in the bucket, such as `onced/`. Default: none.
	Prefix string `yaml:"prefix"`
	// A file that contains only the ID of the access key. Default: none.
	AccessKeyFile string `yaml:"access_key_file"`
	// A file that contains only the secret of the access key. Default: none.
	SecretKeyFile string `yaml:"secret_key_file"`
	// A file like `~/.aws/credentials`, whose [credentials can change](backup.md#s3-credentials) at any time. Use it
	// instead of the other two files. Without any file, the credentials come from the environment. Default: none.
	CredentialsFile string `yaml:"credentials_file"`
	// `true` uses `https://host/bucket`. `false` uses `https://bucket.host`, except for an IP address, a host without a
	// dot, or HTTPS with a dot in the bucket's name. If it is not set, it is `false` at Amazon, Google, and Alibaba, and
	// `true` elsewhere. Default: by provider.
	PathStyle bool `yaml:"path_style"`

	virtualHost bool // the file has path_style: false; without either, the provider decides
}

// UnmarshalYAML tells path_style: false from a missing option. Only the form with a function keeps the decoder strict.
func (c *Config) UnmarshalYAML(unmarshal func(any) error) error {
	type plain Config
	if err := unmarshal((*plain)(c)); err != nil {
		return err
	}
	var options map[string]any
	err := unmarshal(&options)
	c.virtualHost = options["path_style"] != nil && !c.PathStyle
	return err
}

var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)

// bucketHost matches a host that begins with the name of a bucket, at the providers whose hosts are known.
var bucketHost = regexp.MustCompile(
	`^(.+)\.(s3(\.dualstack)?([.-][a-z0-9-]+)?\.(amazonaws\.com(\.cn)?|backblazeb2\.com|wasabisys\.com)|storage\.googleapis\.com|\w+\.digitaloceanspaces\.com)$`)

// ParseURL returns the bucket at https://ENDPOINT/BUCKET/PREFIX or https://BUCKET.ENDPOINT/PREFIX.
func ParseURL(address string) (Config, error) {
	u, err := url.Parse(address)
	if err != nil {
		return Config{}, errors.New("it is not a URL")
	}
	path := strings.Trim(u.Path, "/")
	if m := bucketHost.FindStringSubmatch(strings.ToLower(u.Hostname())); m != nil {
		path, u.Host = strings.TrimSuffix(m[1]+"/"+path, "/"), m[2]
	}
	u.Path = ""
	c := Config{Endpoint: u.String()}
	c.Bucket, c.Prefix, _ = strings.Cut(path+"/", "/")
	_, err = c.Check()
	return c, err
}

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
	switch {
	case c.CredentialsFile != "" && c.AccessKeyFile+c.SecretKeyFile != "":
		return "credentials_file", errors.New("access_key_file or secret_key_file is set too; set only one source of credentials")
	case c.AccessKeyFile == "" && c.SecretKeyFile != "":
		return "access_key_file", errors.New("required with secret_key_file: expected a file that contains only the key")
	case c.SecretKeyFile == "" && c.AccessKeyFile != "":
		return "secret_key_file", errors.New("required with access_key_file: expected a file that contains only the key")
	}
	return "", nil
}
