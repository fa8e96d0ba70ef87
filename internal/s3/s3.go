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

// Config configures a bucket of an S3-compatible store.
type Config struct {
	Endpoint string `yaml:"endpoint"` // https://host[:port]
	Region   string `yaml:"region"`   // "" means that the client detects it
	Bucket   string `yaml:"bucket"`   // must exist
	Prefix   string `yaml:"prefix"`   // of the object names, for example onced/

	// Without any of these files, the credentials come from the environment.
	AccessKeyFile   string `yaml:"access_key_file"`  // contains only the ID of the access key
	SecretKeyFile   string `yaml:"secret_key_file"`  // contains only its secret
	CredentialsFile string `yaml:"credentials_file"` // in the format of ~/.aws/credentials; can change at any time

	PathStyle   bool `yaml:"path_style"` // https://host/bucket instead of https://bucket.host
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
