package gateway

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/fingerprint"
)

// earlierFingerprints returns the fingerprints that the first release can have computed for a request. See
// protect.MayBeEarlier. That release also decoded brotli and zstd. This can take a lot of work, as decodeBody explains,
// so the gateway decodes one such body at a time.
func (o *operation) earlierFingerprints(ctx context.Context, r fingerprint.Request) ([]string, error) {
	if r.Coding != "" {
		select {
		case o.g.decoding <- struct{}{}:
			defer func() { <-o.g.decoding }()
		case <-ctx.Done():
			return nil, onced.Problemf(onced.CodeUnavailable, "the gateway is busy decoding other requests; nothing was started")
		}
		if plain, err := coding.Decode(r.Coding, r.Raw, o.policy.MaxRequest); err == nil {
			r.Body, r.Coding = plain, ""
		}
	}
	return o.match.EarlierFingerprints(o.req, r), nil
}
