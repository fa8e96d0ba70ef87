package config

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/notify"
	"github.com/onced/onced/internal/oserr"
	"github.com/onced/onced/internal/textfile"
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
	key, err := s.readNotifyKey()
	if err != nil {
		return nil, fmt.Errorf("notify_secret_file: %w", err)
	}
	return &notify.Receiver{URL: url, Key: key}, nil
}

func (s *Serve) readNotifyKey() ([]byte, error) {
	if strings.HasPrefix(s.NotifySecretFile, "whsec_") && !strings.Contains(s.NotifySecretFile, ".") {
		return nil, errors.New("the value looks like a secret; save it in a file, and set the path of that file")
	}
	secret, err := textfile.Word(s.NotifySecretFile)
	if err != nil {
		return nil, oserr.Explain(err)
	}
	if bytes.Equal([]byte(secret), s.Secret.Value) || bytes.Equal([]byte(secret), s.GatewaySecret.Value) {
		return nil, errors.New("this is the secret of the cluster or the gateway, which the receiver must not have; create another one with onced secret")
	}
	key, err := notify.ParseKey(secret)
	if err != nil {
		return nil, err
	}
	return key, peer.CheckSecret(key)
}

// shareNotify adds the settings of notifications to the result of Shared.
func (s *Serve) shareNotify(shared map[string]string) {
	shared["notify_url"] = notSet
	if r := s.Receiver; r != nil {
		url := *r.URL
		url.User = nil // A digest would help to guess a weak password.
		shared["notify_url"], shared["notify_secret_file"], shared["notify_after"] = digest(url.String()), secretDigest(r.Key), s.NotifyAfter.String()
	}
}
