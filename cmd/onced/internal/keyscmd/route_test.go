package keyscmd

import "testing"

func TestSameRoute(t *testing.T) {
	for routes, want := range map[[2]string]bool{
		{"POST /a", " post  /a"}: true, {"POST https://a/b", "Post https://a/b"}: true, {"refund order", "refund order"}: true,
		{"POST /a", "post /A"}: false, {"POST /a", "put /a"}: false, {"refund order", "Refund order"}: false,
	} {
		if sameRoute(routes[0], routes[1]) != want {
			t.Errorf("%q: want %t", routes, want)
		}
	}
}
