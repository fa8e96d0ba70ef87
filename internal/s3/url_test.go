package s3

import "testing"

func TestParseURL(t *testing.T) {
	for address, want := range map[string][3]string{
		"https://shop.s3.eu-central-1.amazonaws.com/onced/":          {"https://s3.eu-central-1.amazonaws.com", "shop", "onced/"},
		"https://my.shop.s3.amazonaws.com":                           {"https://s3.amazonaws.com", "my.shop", ""},
		"https://shop.s3-eu-west-1.amazonaws.com/a/b":                {"https://s3-eu-west-1.amazonaws.com", "shop", "a/b/"},
		"https://shop.s3.dualstack.us-east-1.amazonaws.com/a":        {"https://s3.dualstack.us-east-1.amazonaws.com", "shop", "a/"},
		"https://s3.eu-central-1.amazonaws.com/shop/onced":           {"https://s3.eu-central-1.amazonaws.com", "shop", "onced/"},
		"https://shop.storage.googleapis.com/onced":                  {"https://storage.googleapis.com", "shop", "onced/"},
		"https://shop.fra1.digitaloceanspaces.com/onced":             {"https://fra1.digitaloceanspaces.com", "shop", "onced/"},
		"https://fra1.digitaloceanspaces.com/shop":                   {"https://fra1.digitaloceanspaces.com", "shop", ""},
		"https://minio.s3.corp.example:9000/shop/":                   {"https://minio.s3.corp.example:9000", "shop", ""},
		"https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com/shop": {"https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com", "shop", ""},
	} {
		if c, err := ParseURL(address); err != nil || [3]string{c.Endpoint, c.Bucket, c.Prefix} != want {
			t.Errorf("%s: got %+v and the error %v, want %q", address, c, err, want)
		}
	}
	for _, address := range []string{"s3://shop/onced", "https://s3.amazonaws.com", "https://key:secret@h/shop", "https://h/shop?region=a"} {
		if _, err := ParseURL(address); err == nil {
			t.Errorf("%s is accepted", address)
		}
	}
}
