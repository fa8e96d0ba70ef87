//go:build e2e && linux

package frameworks

import (
	"bytes"
	"errors"
	"net"
	"net/http"
	"net/http/httputil"
)

// response is a kind of response.
type response struct {
	name, then string
	stages     []stage // at which its client can leave after the reserve
	want       func(o order, got reply, replayed bool)
}

var responses = []response{
	{"JSON", "", []stage{charging, storing}, func(o order, got reply, replayed bool) {
		o.wantReceipt(got, 1, replayed)
	}},
	{"empty", "empty", []stage{charging, storing}, func(o order, got reply, replayed bool) {
		o.wantResult(got, http.StatusNoContent, replayed)
	}},
	{"streamed", "stream", []stage{charging, stepping, storing}, func(o order, got reply, replayed bool) {
		o.wantResult(got, http.StatusCreated, replayed)
		if want := o.wantCharges(1) + "\nend\n"; got.body != want {
			o.Errorf("got %s, want %q", got, want)
		}
	}},
	{"large", "large", []stage{charging, stepping, storing}, func(o order, got reply, replayed bool) {
		if replayed {
			o.wantProblem(got, http.StatusConflict, "response_not_kept")
			return
		}
		o.wantResult(got, http.StatusCreated, false)
		if len(got.body) != 48<<16 {
			o.Errorf("the body has %d bytes, want %d", len(got.body), 48<<16)
		}
	}},
}

// responseScenarios sends each kind of response to a client that stays, and to one that leaves at each stage.
func responseScenarios() (list []scenario) {
	for _, kind := range responses {
		// Compression would shrink a large response, and it delays the parts of a streamed one.
		plain, compressed := request{then: kind.then, accept: "identity"}, request{then: kind.then, accept: "gzip"}
		list = append(list, scenario{kind.name + " response", func(o order) {
			for _, r := range []request{plain, compressed} {
				o := newOrder(o.T, o.service)
				kind.want(o, o.send(r), false)
				kind.want(o, o.send(r), true)
				o.wantCharges(1)
			}
		}})
		for _, s := range kind.stages {
			list = append(list, scenario{kind.name + " response, disconnect at " + string(s), func(o order) {
				for _, r := range []request{plain, compressed} {
					o := newOrder(o.T, o.service)
					h := o.begin(r, s)
					o.leave(h)
					h.release()
					kind.want(o, o.retry(r), true)
					o.wantCharges(1)
				}
			}})
		}
	}
	return list
}

// disconnectDuringRequest sends only a part of the body. The key stays unused.
func disconnectDuringRequest(o order) {
	for _, r := range []request{{}, {path: "/upload", receipt: "a receipt"}} {
		o := newOrder(o.T, o.service)
		text, err := httputil.DumpRequestOut(r.build(o.Context(), o.service.addr, o.key), true)
		must(o.T, err)
		body := bytes.Index(text, []byte("\r\n\r\n"))
		connection, err := net.Dial("tcp", o.service.addr)
		must(o.T, err)
		_, err = connection.Write(text[:(body+len(text))/2])
		must(o.T, errors.Join(err, o.service.ready(), connection.Close(), o.service.ready()))
		o.wantReceipt(o.send(r), 1, false)
	}
}

// disconnectDuringReserve accepts that the first request runs, or that the retry does.
func disconnectDuringReserve(o order) {
	h := o.begin(request{}, reserving)
	o.leave(h)
	h.release()
	o.wantStatus(o.retry(request{}), http.StatusCreated)
	o.wantReceipt(o.retry(request{}), 1, true)
}
