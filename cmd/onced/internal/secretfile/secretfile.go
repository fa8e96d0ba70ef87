// Package secretfile reads and changes the file with a cluster's secret.
//
// A plain file contains one secret, which can have several lines. It serves the connections between the nodes, and by
// default the gateways. A rotation must change the first use and not the second, so it turns the file into a list:
//
//	onced-secrets v1
//	cluster NEW
//	cluster OLD
//	gateway OLD
//
// The gateways' secret thus reaches every node that gets the file, including one that joins later or starts from a backup,
// and is never stored in a data directory.
//
// The secret of notifications is rotated in the same form, because a plain file does not show what it is for. Its reader
// ignores the line gateway.
package secretfile

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/internal/usertext"
)

const (
	// header is the first line of a list, apart from comments.
	header = "onced-secrets v1"
	// encoded begins a value that contains the bytes of a plain file, because they are not a single word.
	encoded = "base64:"

	maxSize    = 4 << 20 // bytes; enough for two encoded copies of the largest plain file
	maxPlain   = 1 << 20 // bytes
	maxCluster = 2
)

var (
	word     = regexp.MustCompile(`^[A-Za-z0-9+/=_.-]+$`)
	headerOf = regexp.MustCompile(`(?i)^onced-secrets\s+v\d+$`)
)

// File is the content of a file.
type File struct {
	// Cluster contains the secrets for the connections between the nodes, newest first. There are two during a rotation.
	Cluster []usertext.Secret
	// Gateway is the secret for fingerprints and accounts. No rotation changes it.
	Gateway usertext.Secret

	cluster [][]byte // each secret as the content of a plain file
	gateway []byte
}

// Read reads a file. Its errors do not quote the content.
func Read(path string) (File, error) {
	content, err := usertext.ReadBytes(path, maxSize)
	if err != nil {
		return File{}, err
	}
	f, err := Parse(content)
	if err != nil {
		return File{}, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// Parse returns the secrets in the content of a file.
func Parse(content []byte) (File, error) {
	text, err := usertext.DecodeSecrets(content)
	lines := usertext.Lines(text)
	if err == nil && slices.ContainsFunc(lines, headerOf.MatchString) {
		return parseList(lines)
	}
	if len(content) > maxPlain {
		return File{}, fmt.Errorf("the secret is larger than the limit of %d bytes", maxPlain)
	}
	return newFile([][]byte{content}, content), nil
}

func newFile(cluster [][]byte, gateway []byte) File {
	f := File{Gateway: usertext.ParseSecret(gateway), cluster: cluster, gateway: gateway}
	for _, content := range cluster {
		f.Cluster = append(f.Cluster, usertext.ParseSecret(content))
	}
	return f
}

func parseList(lines []string) (File, error) {
	values, begun := map[string][][]byte{}, false
	for i, line := range lines {
		fields := strings.Fields(strings.ToLower(line))
		switch {
		case line == "":
		case !begun && strings.Join(fields, " ") == header:
			begun = true
		case !begun:
			return File{}, fmt.Errorf("line %d: expected %q, because this file is a list of secrets; change it only with onced secret", i+1, header)
		case len(fields) != 2 || fields[0] != "cluster" && fields[0] != "gateway":
			return File{}, fmt.Errorf(`line %d: expected "cluster" or "gateway", and one secret; change the file only with onced secret`, i+1)
		default:
			content, err := decode(strings.Fields(line)[1])
			if err != nil {
				return File{}, fmt.Errorf("line %d: %w", i+1, err)
			}
			values[fields[0]] = append(values[fields[0]], content)
		}
	}
	if n := len(values["cluster"]); n == 0 || n > maxCluster {
		return File{}, fmt.Errorf(`%d lines begin with "cluster"; expected one, or two during a rotation`, n)
	}
	if n := len(values["gateway"]); n != 1 {
		return File{}, fmt.Errorf(`%d lines begin with "gateway"; expected one, with the cluster's secret from before its first rotation`, n)
	}
	return newFile(values["cluster"], values["gateway"][0]), nil
}

func decode(value string) ([]byte, error) {
	text, isEncoded := strings.CutPrefix(value, encoded)
	if !isEncoded {
		if !word.MatchString(value) {
			return nil, errors.New("the secret has other characters than letters, digits, and +/=_.-; remove any quotes")
		}
		return []byte(value), nil
	}
	content, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("the secret is not valid Base64")
	}
	return content, nil
}

func encode(content []byte) string {
	if trimmed := bytes.TrimSpace(content); word.Match(trimmed) {
		return string(trimmed)
	}
	return encoded + base64.StdEncoding.EncodeToString(content)
}

// Generate returns the content of a plain file with 256 random bits.
func Generate() []byte {
	secret := make([]byte, 32)
	rand.Read(secret) // It never returns an error.
	return fmt.Appendf(nil, "%x\n", secret)
}

// Rotating reports whether the file has an old and a new secret.
func (f File) Rotating() bool { return len(f.Cluster) > 1 }

// WithNew returns a file that also has a new secret. f must not be rotating.
func (f File) WithNew() File { return newFile([][]byte{Generate(), f.cluster[0]}, f.gateway) }

// WithoutOld returns a file in which the cluster has only its newest secret.
func (f File) WithoutOld() File { return newFile(f.cluster[:1], f.gateway) }

// Format returns the file as a list.
func (f File) Format() []byte {
	text := []byte("# Change this file only with onced secret, and keep it the same on all nodes.\n" + header + "\n")
	for _, content := range f.cluster {
		text = fmt.Appendf(text, "cluster %s\n", encode(content))
	}
	return fmt.Appendf(text, "# Retries find their records only with this secret. It must never change.\ngateway %s\n", encode(f.gateway))
}
