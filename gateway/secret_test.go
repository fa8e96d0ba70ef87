package gateway

import (
	"fmt"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/lab/saved"
)

const plainSecret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n"

// withFile returns the dependencies of a gateway whose secret is in a file with this content.
func withFile(content []byte) Deps {
	secret := usertext.ParseSecret(content)
	return Deps{Secret: secret.Value, VerbatimSecret: secret.Verbatim}
}

// startEarlier starts a gateway that reads the file and announces nothing, as those of earlier releases do.
func (s *shop) startEarlier(c Config, content []byte) *Gateway {
	return s.start(c, Deps{Secret: usertext.ParseSecret(content).Earlier(), SecretIsDefault: true})
}

func secretFiles() map[string][]byte {
	files := saved.Forms(plainSecret)
	files["comment"] = []byte("# for the gateways\n" + plainSecret)
	return files
}

func TestSecretInEveryFormIsTheSame(t *testing.T) {
	for name, file := range secretFiles() {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			c := s.config("pay", Route{Match: "POST /charge"})
			s.post(s.start(c, withFile(file)), "/charge", 201, 1)
			s.post(s.start(c, withFile([]byte(plainSecret))), "/charge", 201, 1)
			s.post(s.start(c, withFile(file)), "/charge", 201, 1)
		})
	}
}

func TestKeysOfTheEarlierReadingAreFound(t *testing.T) {
	for name, file := range secretFiles() {
		for _, service := range []string{"", "pay"} {
			t.Run(name+"/"+service, func(t *testing.T) {
				s := newShop(t)
				for i := range onced.MaxListLimit * len(service) / 3 { // The gateway's record is then not on the first page.
					if _, err := s.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "-", Key: onced.Key(fmt.Sprint(i))}}); err != nil {
						t.Fatal(err)
					}
				}
				c := s.config(service, Route{Match: "POST /charge", OnUnknown: "retry"}) // Its records name no service.
				old := s.startEarlier(c, file)
				s.post(old, "/charge", 201, 1)
				upgraded := s.start(c, withFile(file))
				s.post(upgraded, "/charge", 201, 1)
				s.post(upgraded, "/refund", 201, 2)
				s.post(old, "/refund", 201, 2)
				s.post(s.start(c, withFile(file)), "/charge", 201, 2)
			})
		}
	}
}

func TestCorrectedSecretFileFindsTheKeys(t *testing.T) {
	for form, file := range saved.Forms(plainSecret) {
		for _, upgradeFirst := range []bool{false, true} {
			t.Run(fmt.Sprint(form, upgradeFirst), func(t *testing.T) {
				s := newShop(t)
				c := s.config("", Route{Match: "POST /charge"})
				s.post(s.startEarlier(c, file), "/charge", 201, 1)
				if upgradeFirst {
					s.round(s.start(c, withFile(file)))
				}
				s.post(s.start(c, withFile([]byte(plainSecret))), "/charge", 201, 1)
			})
		}
	}
}

// Gateways with two copies of the file had two secrets. Neither reading finds all keys, so an operator must choose.
func TestKeysOfBothReadingsNeedAnOperator(t *testing.T) {
	s, marked := newShop(t), secretFiles()["Notepad"]
	c := s.config("pay", Route{Match: "POST /charge"})
	s.post(s.startEarlier(c, marked), "/charge", 201, 1)
	s.post(s.startEarlier(c, []byte(plainSecret)), "/refund", 201, 2)
	s.post(s.start(c, withFile([]byte(plainSecret))), "/refund", 201, 2)
	s.post(s.start(c, withFile(marked)), "/charge", 503, 2)
}
