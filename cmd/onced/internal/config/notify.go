package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/notify"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/disk"
)

const maxNotifyAfter = 30 * 24 * time.Hour

// readReceiver returns the receiver of notifications, or nil if they are off. Its errors quote neither the URL nor the
// secret.
func (s *Serve) readReceiver() (*notify.Receiver, error) {
	switch {
	case strings.EqualFold(s.NotifyURL, "off"), s.NotifyURL == "" && s.NotifySecretFile == "":
		return nil, nil
	case s.NotifyURL == "":
		return nil, errors.New("notify_secret_file: it has no effect without notify_url; set both")
	case s.NotifySecretFile == "":
		return nil, errors.New("notify_url: set notify_secret_file too, so that the receiver can verify the events; onced secret creates such a file")
	}
	url, err := notify.ParseURL(s.NotifyURL)
	if err != nil {
		return nil, fmt.Errorf("notify_url: %w", err)
	}
	keys, err := s.readNotifyKeys()
	if err != nil {
		return nil, fmt.Errorf("notify_secret_file: %w", err)
	}
	return &notify.Receiver{URL: url, Keys: keys}, nil
}

// readNotifyKeys returns the keys that sign the events. During a rotation, the file has two: one on each line, or in the list that
// onced secret --add-new writes.
func (s *Serve) readNotifyKeys() (keys [][]byte, err error) {
	if strings.HasPrefix(s.NotifySecretFile, "whsec_") && !strings.Contains(s.NotifySecretFile, ".") {
		return nil, errors.New("the value looks like a secret; save it in a file, and set the path of that file")
	}
	file, err := secretfile.Read(s.NotifySecretFile)
	if err != nil {
		return nil, disk.Explain(err)
	}
	for _, entry := range file.Cluster {
		for secret := range bytes.FieldsSeq(entry.Value) {
			if bytes.Equal(secret, s.Secret.Value) || bytes.Equal(secret, s.GatewaySecret.Value) {
				return nil, errors.New("this is the secret of the cluster or the gateway, which the receiver must not have; create another one with onced secret")
			}
			key, err := notify.ParseKey(string(secret))
			if err = cmp.Or(err, peer.CheckSecret(key)); err != nil {
				return nil, err
			}
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s is empty", s.NotifySecretFile)
	}
	return keys, nil
}

// shareNotify adds the settings of notifications to the result of Shared.
func (s *Serve) shareNotify(shared map[string]string) {
	shared["notify_url"] = notSet
	if r := s.Receiver; r != nil {
		url := *r.URL
		url.User = nil // A digest would help to guess a weak password.
		shared["notify_url"], shared["notify_secret_file"], shared["notify_after"] = digest(url.String()), secretDigest(bytes.Join(r.Keys, nil)), s.NotifyAfter.String()
	}
}
