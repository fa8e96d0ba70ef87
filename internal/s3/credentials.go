package s3

import (
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/onced/onced/internal/usertext"
)

// rotationTime is how long a program may take between two writes that together replace the credentials in a file.
const rotationTime = 10 * time.Second

// keys is one set of credentials.
type keys struct {
	id, secret string
	token      string // empty unless they are temporary
}

// mixes reports whether k looks like old with only some values replaced. New credentials share none with the old ones.
func (k keys) mixes(old keys) bool {
	return k != old && (k.id == old.id || k.secret == old.secret || old.token != "" && (k.token == old.token || k.token == ""))
}

// source provides the credentials for each request. It implements credentials.Provider.
//
// Only a credentials file is read again. Two key files could not be replaced at the same instant.
type source struct {
	name          string // for messages
	file, profile string // empty unless the source is a credentials file

	mu      sync.Mutex
	keys    keys  // the last usable ones
	fileErr error // why the file has no usable ones now
	warned  bool  // of fileErr
}

// openSource reads the credentials.
func (c Config) openSource() (*source, error) {
	var err error
	s := &source{}
	switch {
	case c.CredentialsFile != "":
		s.name, s.file, s.profile = c.CredentialsFile, c.CredentialsFile, profileInUse()
		if s.keys, err = readProfile(s.file, s.profile); err != nil {
			return nil, fmt.Errorf("credentials_file: %w", err)
		}
	case c.AccessKeyFile != "":
		s.name = "access_key_file and secret_key_file"
		if s.keys.id, err = usertext.Word(c.AccessKeyFile); err != nil {
			return nil, fmt.Errorf("access_key_file: %w", err)
		}
		if s.keys.secret, err = usertext.Word(c.SecretKeyFile); err != nil {
			return nil, fmt.Errorf("secret_key_file: %w", err)
		}
	default:
		s.name = "the environment"
		variable := func(name string) string { return strings.TrimSpace(os.Getenv(name)) }
		s.keys = keys{variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"), variable("AWS_SESSION_TOKEN")}
		if s.keys.id == "" || s.keys.secret == "" {
			return nil, errors.New("no credentials: set access_key_file and secret_key_file, or credentials_file, " +
				"or the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; " + noRoles)
		}
	}
	return s, nil
}

const noRoles = "onced does not use instance roles or assume a role, so another program must fetch a role's credentials"

// IsExpired implements credentials.Provider. It makes the library call Retrieve for each request.
func (s *source) IsExpired() bool { return s.file != "" }

// RetrieveWithCredContext implements credentials.Provider.
func (s *source) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return s.Retrieve()
}

// Retrieve implements credentials.Provider. While a file is unusable or half replaced, it returns the previous credentials,
// which usually remain valid for a while.
func (s *source) Retrieve() (credentials.Value, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file != "" {
		next, err := readProfile(s.file, s.profile)
		if s.fileErr = err; err == nil {
			s.warned = false
		} else if !s.warned && isSettled(s.file) {
			s.warned = true
			log.Printf("credentials_file is unusable, so onced keeps the previous credentials, and would not start again: %v", err)
		}
		if err == nil && (!next.mixes(s.keys) || isSettled(s.file)) {
			s.keys = next
		}
	}
	return credentials.Value{AccessKeyID: s.keys.id, SecretAccessKey: s.keys.secret, SessionToken: s.keys.token, SignerType: credentials.SignatureV4}, nil
}

func isSettled(path string) bool {
	info, err := os.Stat(path)
	return err != nil || time.Since(info.ModTime()).Abs() >= rotationTime
}

// advice says what to do after the store has refused a request. expired is true if the store has named that cause.
func (s *source) advice(expired bool) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	fix := "write new ones to that file"
	switch {
	case s.fileErr != nil:
		fix = "the file no longer has usable ones: " + s.fileErr.Error()
	case s.file == "":
		fix = "restart with new ones, or use credentials_file, which can change while onced runs"
	}
	switch {
	case expired:
		return fmt.Sprintf("the temporary credentials from %s have expired; %s", s.name, fix)
	case s.keys.token != "":
		return fmt.Sprintf("the temporary credentials from %s have expired, are wrong, or lack a permission; %s", s.name, fix)
	case s.fileErr != nil:
		return fmt.Sprintf("check the credentials from %s; %s", s.name, fix)
	}
	return fmt.Sprintf("check the credentials from %s, and their permissions", s.name)
}
