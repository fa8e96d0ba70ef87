package wire

import (
	"cmp"
	"encoding/json/jsontext"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

type reserveBody struct {
	Fingerprint *string          `json:"fingerprint"`
	Owner       string           `json:"owner,omitzero"`
	Lease       positiveDuration `json:"lease,omitzero"`
	Retention   positiveDuration `json:"retention,omitzero"`
	Tombstone   duration         `json:"tombstone,omitzero"`
	OnLapse     onLapse          `json:"on_lapse,omitzero"`
	Wait        duration         `json:"wait,omitzero"`
	Takeover    token            `json:"takeover,omitzero"`
	Route       string           `json:"route,omitzero"`
	Request     string           `json:"request,omitzero"`
	Service     string           `json:"service,omitzero"`
	Timeout     duration         `json:"timeout,omitzero"`
	ProbeAfter  duration         `json:"probe_after,omitzero"`
	Lookup      *onced.Lookup    `json:"lookup,omitzero"`
	Steps       bool             `json:"steps,omitzero"`
	Step        *onced.Step      `json:"step,omitzero"`
	Subject     subjectBody      `json:",embed"`
	Observe     bool             `json:"observe_guards,omitzero"`
	Pays        *paymentBody     `json:"pays,omitzero"`
	Operation   *onced.Call      `json:"operation,omitzero"`
}

// EncodeReserve returns the body of a reserve call.
func EncodeReserve(r onced.ReserveRequest) []byte {
	return encode(reserveBody{&r.Fingerprint, r.Owner, positiveDuration(r.Lease), positiveDuration(r.Retention),
		duration(r.Tombstone), onLapse(r.OnLapse), duration(r.Wait), token(r.Takeover), r.Route, r.Request, r.Service,
		duration(r.Timeout), duration(r.ProbeAfter), r.Lookup, r.Steps, r.Step, newSubject(r.Subject),
		r.ObserveGuards && (r.Subject.IsGuarded() || r.Pays != nil), newPayment(r.Pays), r.Operation})
}

// DecodeReserve decodes the body of a reserve call for id.
func DecodeReserve(data []byte, id onced.ID) (onced.ReserveRequest, error) {
	var b reserveBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.ReserveRequest{}, err
	}
	return b.request(id)
}

func (b reserveBody) request(id onced.ID) (onced.ReserveRequest, error) {
	if b.Fingerprint == nil {
		return onced.ReserveRequest{}, invalid(`the field "fingerprint" is missing; it can be ""`)
	}
	r := onced.ReserveRequest{ID: id, Fingerprint: *b.Fingerprint, Owner: b.Owner, Lease: time.Duration(b.Lease),
		Retention: time.Duration(b.Retention), Tombstone: time.Duration(b.Tombstone), OnLapse: onced.OnLapse(b.OnLapse),
		Wait: time.Duration(b.Wait), Takeover: onced.Token(b.Takeover),
		Route: b.Route, Request: b.Request, Service: b.Service,
		Timeout: time.Duration(b.Timeout), ProbeAfter: time.Duration(b.ProbeAfter), Lookup: b.Lookup, Steps: b.Steps, Step: b.Step,
		Subject: b.Subject.subject(), ObserveGuards: b.Observe, Pays: b.Pays.payment(), Operation: b.Operation}
	return r, cmp.Or(ValidateReserve(r), stored.CheckGuards(r.Subject), stored.CheckOrder(r.Pays))
}

// ValidateReserve validates r with its defaults. It skips the fingerprint of a named operation's input, which is expensive
// and always valid. The Keeper computes it.
func ValidateReserve(r onced.ReserveRequest) error {
	call := r.Operation
	if call != nil {
		r.Operation = &onced.Call{Name: call.Name}
	}
	r = r.WithDefaults()
	r.Operation = call
	return r.Validate()
}

type completeBody struct {
	Token     token            `json:"token"`
	Response  *responseBody    `json:"response,omitzero"`
	Outcome   string           `json:"outcome,omitzero"`
	Reason    string           `json:"reason,omitzero"`
	Stop      bool             `json:"stop,omitzero"`
	Retention positiveDuration `json:"retention,omitzero"`
}

// EncodeComplete returns the body of a complete call.
func EncodeComplete(r onced.CompleteRequest) []byte {
	b := completeBody{
		Token: token(r.Token), Response: requestResponse(r.Response),
		Reason: r.Reason, Stop: r.Stop, Retention: positiveDuration(r.Retention),
	}
	if r.Unknown {
		b.Outcome = "unknown"
	}
	return encode(b)
}

// DecodeComplete decodes the body of a complete call for id. The problem is CodeResponseTooLarge if the
// headers exceed MaxHeaderBytes. The caller must check the size of the response body.
func DecodeComplete(data []byte, id onced.ID) (onced.CompleteRequest, error) {
	var b completeBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.CompleteRequest{}, err
	}
	return b.request(id)
}

func (b completeBody) request(id onced.ID) (onced.CompleteRequest, error) {
	response, err := b.Response.response()
	if err != nil {
		return onced.CompleteRequest{}, err
	}
	if b.Outcome != "" && b.Outcome != "unknown" {
		return onced.CompleteRequest{}, invalid(`the outcome is %.40q; expected "unknown", or a "response" instead`, b.Outcome)
	}
	r := onced.CompleteRequest{ID: id, Token: onced.Token(b.Token), Response: response, Unknown: b.Outcome != "",
		Reason: b.Reason, Stop: b.Stop, Retention: time.Duration(b.Retention)}
	return r, r.Validate()
}

type releaseBody struct {
	Token token  `json:"token,omitzero"`
	Owner string `json:"owner,omitzero"`
}

// EncodeRelease returns the body of a release call.
func EncodeRelease(r onced.ReleaseRequest) []byte {
	return encode(releaseBody{token(r.Token), r.Owner})
}

// DecodeRelease decodes the body of a release call for id.
func DecodeRelease(data []byte, id onced.ID) (onced.ReleaseRequest, error) {
	var b releaseBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.ReleaseRequest{}, err
	}
	return b.request(id)
}

func (b releaseBody) request(id onced.ID) (onced.ReleaseRequest, error) {
	r := onced.ReleaseRequest{ID: id, Token: onced.Token(b.Token), Owner: b.Owner}
	return r, r.Validate()
}

type renewBody struct {
	Token      token            `json:"token"`
	Lease      positiveDuration `json:"lease,omitzero"`
	Checkpoint jsontext.Value   `json:"checkpoint,omitzero"`
}

// EncodeRenew returns the body of a renew call.
func EncodeRenew(r onced.RenewRequest) []byte {
	return encode(renewBody{token(r.Token), positiveDuration(r.Lease), r.Checkpoint})
}

// DecodeRenew decodes the body of a renew call for id.
func DecodeRenew(data []byte, id onced.ID) (onced.RenewRequest, error) {
	var b renewBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.RenewRequest{}, err
	}
	return b.request(id)
}

func (b renewBody) request(id onced.ID) (onced.RenewRequest, error) {
	r := onced.RenewRequest{ID: id, Token: onced.Token(b.Token), Lease: time.Duration(b.Lease), Checkpoint: b.Checkpoint}
	return r, r.Validate()
}

type resolveBody struct {
	Token    token         `json:"token,omitzero"`
	Outcome  string        `json:"outcome"`
	Response *responseBody `json:"response,omitzero"`
	Reason   string        `json:"reason"`
	Force    bool          `json:"force,omitzero"`
}

// EncodeResolve returns the body of a resolve call.
func EncodeResolve(r onced.ResolveRequest) []byte {
	b := resolveBody{token(r.Token), "released", requestResponse(r.Response), r.Reason, r.Force}
	if r.Response != nil {
		b.Outcome = "completed"
	}
	if r.Resume {
		b.Outcome = admin.DecisionResumed
	}
	return encode(b)
}

// DecodeResolve decodes the body of a resolve call for id. The problem is CodeResponseTooLarge if the
// headers exceed MaxHeaderBytes.
func DecodeResolve(data []byte, id onced.ID) (onced.ResolveRequest, error) {
	var b resolveBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.ResolveRequest{}, err
	}
	resume := b.Outcome == admin.DecisionResumed
	if resume {
		b.Outcome = "released" // It has the same fields.
	}
	response, err := b.Response.response()
	if err == nil {
		err = checkResolve(b.Outcome, "response", response != nil, b.Reason)
	}
	if err != nil {
		return onced.ResolveRequest{}, err
	}
	r := onced.ResolveRequest{ID: id, Token: onced.Token(b.Token), Response: response, Reason: b.Reason, Force: b.Force, Resume: resume}
	return r, r.Validate()
}

type resolveMarkerBody struct {
	Scope   string  `json:"scope"`
	Key     string  `json:"key"`
	Token   token   `json:"token"`
	Outcome string  `json:"outcome"`
	Value   *string `json:"value,omitzero"`
	Reason  string  `json:"reason"`
}

// EncodeResolveMarker returns the body of a call that resolves a marker.
func EncodeResolveMarker(r redistable.ResolveMarkerRequest) []byte {
	b := resolveMarkerBody{r.Scope, string(r.Key), token(r.Token), "released", r.Value, r.Reason}
	if r.Value != nil {
		b.Outcome = "completed"
	}
	return encode(b)
}

// DecodeResolveMarker decodes the body of a call that resolves a marker of the tenant.
func DecodeResolveMarker(data []byte, tenant string) (redistable.ResolveMarkerRequest, error) {
	var b resolveMarkerBody
	if err := decodeRequest(data, &b); err != nil {
		return redistable.ResolveMarkerRequest{}, err
	}
	if err := checkResolve(b.Outcome, "value", b.Value != nil, b.Reason); err != nil {
		return redistable.ResolveMarkerRequest{}, err
	}
	id := onced.ID{Tenant: tenant, Scope: b.Scope, Key: onced.Key(b.Key)}
	r := redistable.ResolveMarkerRequest{ID: id, Token: onced.Token(b.Token), Value: b.Value, Reason: b.Reason}
	return r, r.Validate()
}

// checkResolve returns an error unless the fields that all resolve calls have are valid. result is the field that the
// outcome "completed" requires.
func checkResolve(outcome, result string, hasResult bool, reason string) error {
	switch {
	case outcome != "completed" && outcome != "released":
		return invalid(`the outcome is %.40q; expected "completed" or "released"`, outcome)
	case (outcome == "completed") != hasResult:
		return invalid(`a %q is required for the outcome "completed", and only for it`, result)
	case strings.TrimSpace(reason) == "":
		return invalid(`the field "reason" is missing; it explains the change in the audit log`)
	}
	return nil
}

// DecodeMember decodes the body of a call that adds a node to the cluster.
func DecodeMember(data []byte) (id, address string, err error) {
	var b struct {
		ID      string `json:"id"`
		Address string `json:"address"`
	}
	if err := decodeRequest(data, &b); err != nil {
		return "", "", err
	}
	if b.ID == "" || b.Address == "" {
		return "", "", invalid(`the fields "id" and "address" are required`)
	}
	return b.ID, b.Address, nil
}
