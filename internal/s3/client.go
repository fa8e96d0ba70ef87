package s3

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Client calls the store of one bucket. It is safe for concurrent use.
type Client struct {
	*minio.Client
	bucket string
	source *source
}

// NewClient reads the credentials and returns a client. It does not connect to the store.
func (c Config) NewClient() (*Client, error) {
	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return nil, err
	}
	source, err := c.openSource()
	if err != nil {
		return nil, err
	}
	client, err := minio.New(u.Host, &minio.Options{
		Creds: credentials.New(source), Secure: u.Scheme == "https", Region: c.Region, BucketLookup: c.lookup(u),
	})
	if err != nil {
		return nil, fmt.Errorf("configuring the S3 client: %w", err)
	}
	c.keepHost(client, u)
	return &Client{client, c.Bucket, source}, nil
}

// lookup returns where the name of the bucket goes in a URL.
func (c Config) lookup(endpoint *url.URL) minio.BucketLookupType {
	switch {
	case !c.PathStyle && !c.virtualHost:
		return minio.BucketLookupAuto // in the host at Amazon, Google, and Alibaba, and in the path elsewhere
	case c.PathStyle,
		!strings.Contains(endpoint.Hostname(), "."),                   // A name such as minio has no subdomains,
		net.ParseIP(endpoint.Hostname()) != nil,                       // and neither has an address.
		endpoint.Scheme == "https" && strings.Contains(c.Bucket, "."): // A wildcard certificate covers only one label.
		return minio.BucketLookupPath
	}
	return minio.BucketLookupDNS
}

// keepHost keeps the library from replacing a host of Amazon with one from its own table, which a firewall may not allow.
// An endpoint that is not for the bucket's region, such as s3.amazonaws.com, must still be replaced.
func (c Config) keepHost(client *minio.Client, endpoint *url.URL) {
	client.SetS3EnableDualstack(strings.Contains(endpoint.Host, "dualstack"))
	region := s3utils.GetRegionFromURL(*endpoint)
	regional := region != "" && region == cmp.Or(c.Region, region) && !s3utils.IsAmazonExpressRegionalEndpoint(*endpoint)
	if regional && !strings.Contains(c.Bucket, ".") {
		// Despite its name, this only sets the host. The library does not allow it for a bucket with a dot.
		client.SetS3TransferAccelerate(endpoint.Host)
	}
}

// Explain adds the likely cause and its fix to an error of the client.
func (c *Client) Explain(err error) error {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && lookup.IsNotFound && lookup.Name == c.bucket+"."+c.EndpointURL().Hostname() {
		return fmt.Errorf("%w; if the store has no host name for each bucket, set path_style: true", err)
	}
	response := minio.ToErrorResponse(err)
	switch response.Code {
	case "ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired":
		return fmt.Errorf("%w (%s)", err, c.source.advice(true))
	case "InvalidToken", "400 Bad Request": // The response to HEAD has no body with a code.
	default:
		if response.StatusCode != http.StatusForbidden {
			return err
		}
	}
	return fmt.Errorf("%w (%s)", err, c.source.advice(false))
}

// IsNotFound reports whether an error of the client means that an object does not exist.
func IsNotFound(err error) bool {
	return err != nil && minio.ToErrorResponse(err).Code == minio.NoSuchKey
}
