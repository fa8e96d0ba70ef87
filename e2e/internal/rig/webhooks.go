//go:build e2e

package rig

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
)

// NodeSigner uses the senders' libraries. For each line with a delivery, it prints the headers that sign
// it with its secret, and whether the headers that it already has are valid. Shopify documents its HMAC instead.
const NodeSigner = `
const { createHmac } = require('node:crypto')
const { webhooks: stripe } = require('stripe')
const twilio = require('twilio/lib/webhooks/webhooks')
const { Webhook } = require('standardwebhooks')
const form = d => Object.fromEntries(new URLSearchParams(d.body))
const hmac = d => createHmac('sha256', d.secret).update(d.body).digest('base64')
import(require('node:url').pathToFileURL(process.env.NODE_PATH + '/@octokit/webhooks-methods/dist-node/index.js')).then(async github => {
  const senders = {
    stripe: {
      sign: d => ({ 'stripe-signature': stripe.generateTestHeaderString({ payload: d.body, secret: d.secret }) }),
      verify: d => stripe.constructEvent(d.body, d.headers['stripe-signature'], d.secret),
    },
    github: {
      sign: async d => ({ 'x-hub-signature-256': await github.sign(d.secret, d.body) }),
      verify: d => github.verify(d.secret, d.body, d.headers['x-hub-signature-256']),
    },
    shopify: { sign: d => ({ 'x-shopify-hmac-sha256': hmac(d) }), verify: d => d.headers['x-shopify-hmac-sha256'] === hmac(d) },
    twilio: {
      sign: d => ({ 'x-twilio-signature': twilio.getExpectedTwilioSignature(d.secret, d.url, form(d)) }),
      verify: d => twilio.validateRequest(d.secret, d.headers['x-twilio-signature'], d.url, form(d)),
    },
    standard: {
      sign: (d, now = new Date()) => ({
        'webhook-timestamp': String(Math.floor(now / 1000)),
        'webhook-signature': new Webhook(d.secret).sign(d.headers['webhook-id'], now, d.body),
      }),
      verify: d => new Webhook(d.secret).verify(d.body, d.headers),
    },
  }
  for await (const line of require('node:readline').createInterface({ input: process.stdin })) {
    const d = JSON.parse(line)
    const valid = await (async () => senders[d.library].verify(d))().then(Boolean, () => false)
    console.log(JSON.stringify({ headers: await senders[d.library].sign(d), valid }))
  }
})`

// The secrets are valid base64, as Standard Webhooks requires.
const rightSecret, WrongSecret = "whsec_cmlnaHQgc2VjcmV0", "whsec_d3Jvbmcgc2VjcmV0"

// Delivery is a request of a sender.
type Delivery struct {
	Library string            `json:"library"`
	Secret  string            `json:"secret"`
	URL     string            `json:"url"`
	Body    string            `json:"body"`
	Headers map[string]string `json:"headers"` // with names in lower case
}

// Event returns a delivery with the right secret. headers are pairs of names and values.
func Event(library, body string, headers ...string) Delivery {
	d := Delivery{Library: library, Secret: rightSecret, Body: body, Headers: map[string]string{"content-type": "application/json"}}
	if library == "twilio" {
		d.Headers["content-type"] = "application/x-www-form-urlencoded"
	}
	for pair := range slices.Chunk(headers, 2) {
		d.Headers[pair[0]] = pair[1]
	}
	return d
}

// Signer is a process that runs NodeSigner or pythonSigner.
type Signer struct {
	t   *testing.T
	mu  sync.Mutex
	in  *json.Encoder
	out *json.Decoder
}

// StartSigner starts a program such as NodeSigner.
func StartSigner(c *Cluster, program string, args ...string) *Signer {
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "NODE_PATH="+os.Getenv("ONCED_NODE_MODULES")), os.Stderr
	in, err := cmd.StdinPipe()
	c.Must(err)
	out, err := cmd.StdoutPipe()
	c.Must(err)
	c.Must(cmd.Start())
	c.T.Cleanup(func() {
		in.Close()
		cmd.Wait()
	})
	return &Signer{t: c.T, in: json.NewEncoder(in), out: json.NewDecoder(out)}
}

// Sign returns the headers that sign a delivery, and reports whether its existing headers are valid.
func (s *Signer) Sign(d Delivery) (headers map[string]string, valid bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var result struct {
		Headers map[string]string
		Valid   bool
	}
	if err := cmp.Or(s.in.Encode(d), s.out.Decode(&result)); err != nil {
		s.t.Errorf("signing for %s: %v", d.Library, err)
	}
	return result.Headers, result.Valid
}
