package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// ImportLevel is the feature level that imports need. Only an import sets Row.Imported, Row.AnyFingerprint, and
// Value.Imported, so they have no effect on a cluster of a lower level.
const ImportLevel = 3

// importItems implements spec §5.16. It returns one admin.ImportOutcome for each item.
func (x executor) importItems(c *command.Import) ([]byte, error) {
	outcomes := make([]byte, len(c.Items))
	for i, item := range c.Items {
		store := x.importRow
		if item.IsValue {
			store = x.importValue
		}
		outcome, err := store(recordID(item.Id), item, c.MaxKeys)
		if changed := outcome == admin.ImportAdded || outcome == admin.ImportUpdated; err == nil && (changed || outcome == admin.ImportPresent) {
			err = x.importSteps(recordID(item.Id), item, changed)
		}
		if err != nil {
			return nil, fmt.Errorf("importing item %d: %w", i, err)
		}
		outcomes[i] = byte(outcome)
	}
	return outcomes, nil
}

func (x executor) importRow(id onced.ID, item *command.Item, maxKeys int64) (admin.ImportOutcome, error) {
	old, err := x.Row(id)
	if err != nil {
		return 0, err
	}
	row := importedRow(item, x.now)
	followsSource := x.Meta().FeatureLevel() >= NamedLevel
	if followsSource {
		if old, err = x.shareErasure(id, old, row); err != nil {
			return 0, err
		}
	}
	isExport := item.Attempt != 0 && item.CreatedAtMs != 0 && !item.AnyFingerprint // The row of a table has no fingerprint.
	switch {
	case row.StateAt(x.now) == onced.StateAbsent:
		return admin.ImportExpired, nil
	case followsSource && isExport && old.StateAt(x.now) != onced.StateAbsent && x.supersedes(id, old, row):
		if old.isMissingStep() {
			return admin.ImportAdded, x.replaceRow(id, old, row, item)
		}
		return admin.ImportUpdated, x.replaceRow(id, old, row, item)
	case followsSource && isExport && old.IsOpen() && old.Imported && !old.AnyFingerprint && row.CreatedAt < old.CreatedAt:
		return admin.ImportConflict, nil // The item is an earlier use of the key, which says nothing about the later one.
	case old.StateAt(x.now) == onced.StateExpired && old.Imported && row.StateAt(x.now) != onced.StateExpired:
		// The source has no tombstones, so it has used the key again.
	case old.StateAt(x.now) != onced.StateAbsent:
		return x.mergeRow(id, old, row)
	}
	counts, err := x.Counts(id.Tenant)
	if err != nil {
		return 0, err
	}
	if keys, _ := countOf(old); keys == 0 && counts.atQuota(maxKeys) {
		return admin.ImportOverQuota, nil
	}
	if row.Token, err = x.nextToken(); err != nil {
		return 0, err
	}
	return admin.ImportAdded, x.put(id, old, row)
}

// importedRow returns the row for an item, without a token.
func importedRow(item *command.Item, now int64) *Row {
	row := &Row{
		Imported: true, AnyFingerprint: item.AnyFingerprint, Fingerprint: string(item.Fingerprint),
		Attempt: max(item.Attempt, 1), Route: item.Route, Request: item.Request,
		CreatedAt: cmp.Or(item.CreatedAtMs, now), Retention: item.RetentionMs, Tombstone: item.TombstoneMs,
	}
	if item.Subject != nil || item.Declined || item.Allowed {
		row.Extra = &Extra{Subject: subjectOf(item.Subject), Standing: Standing{
			Declined: item.Declined, Allowed: item.Allowed,
			OrderPaid: item.OrderStatus == string(onced.OrderPaid), OrderFailed: item.OrderStatus == string(onced.OrderFailed),
		}}
	}
	if item.Erased { // put removes its content.
		row.edit().ErasedAt = now
	}
	if item.Unknown {
		row.Phase, row.LeaseUntil, row.ReportedUnknownAt = PhaseUnknown, now, now
		row.UnknownReason, row.Checkpoint = item.UnknownReason, item.Checkpoint
		row.importOperation(item.Operation, now)
		return row
	}
	row.Phase, row.LeaseUntil, row.CompletedAt = PhaseTombstone, row.CreatedAt, cmp.Or(item.CompletedAtMs, row.CreatedAt)
	row.Retention = cmp.Or(item.ExpiresAtMs, now+item.RetentionMs) - row.CompletedAt
	if item.Response != nil {
		row.Phase, row.Response = PhaseCompleted, appendResponse(nil, item.Response)
	}
	row.importOperation(item.Operation, now)
	return row
}

// mergeRow imports a row for a key that is in use. It never replaces a response, because nodes replay that without the log.
//
// A running operation conflicts with a result. Either the application has started the key again, and the result expires
// too early, or the item is a delayed copy, and the result must stay. The table cannot tell which.
func (x executor) mergeRow(id onced.ID, old, row *Row) (admin.ImportOutcome, error) {
	if old.IsErased() && row.IsErased() && x.Meta().FeatureLevel() >= NamedLevel {
		if err := row.scrub(id); err != nil { // What remains of both can be compared.
			return 0, err
		}
	} else if old.IsErased() || row.IsErased() {
		return x.mergeErased(id, old, row)
	}
	bothCompleted := old.Phase == PhaseCompleted && row.Phase == PhaseCompleted
	switch {
	case !old.AnyFingerprint && !row.AnyFingerprint && old.Fingerprint != row.Fingerprint,
		old.Imported && requestsDiffer(old.Request, row.Request), // The source has used the key for two operations.
		old.subject().Contradicts(row.subject()),
		lacksGuard(old, row),
		bothCompleted && x.responsesDiffer(old, row),
		old.Settled() && !row.Settled(),
		!old.followsImports() && !old.Settled() && (row.Settled() || row.AnyFingerprint || row.isAheadOf(old)): // Both systems have started the operation.
		return admin.ImportConflict, nil
	case !old.followsImports():
		return admin.ImportPresent, nil
	}
	next, outcome := *old, admin.ImportPresent
	switch {
	case old.Settled():
		next.Retention = max(old.ExpiresAt(), row.ExpiresAt()) - old.CompletedAt
	case row.Settled(): // The operation has ended since the earlier import.
		next, outcome = *row, admin.ImportUpdated
		next.Token = old.Token
		// The item can be a delayed copy of an earlier result that expires soon.
		next.Retention = max(row.ExpiresAt(), x.now+old.Retention) - row.CompletedAt
		if !old.AnyFingerprint {
			next.Fingerprint, next.AnyFingerprint = old.Fingerprint, false
		}
	case row.isAheadOf(old) && !old.isAheadOf(row):
		next, outcome = *row, admin.ImportUpdated
		next.Token, next.Retention = old.Token, max(old.Retention, row.Retention)
	default:
		next.Retention = max(old.Retention, row.Retention)
	}
	if x.Meta().FeatureLevel() >= NamedLevel {
		next.keepSteps(old)
	}
	next.Request, next.Tombstone = old.Request, max(old.Tombstone, row.Tombstone)
	if len(row.Request) > len(old.Request) { // The item adds the method or the path.
		next.Request = row.Request
	}
	if next.subject() == nil && (old.subject() != nil || row.subject() != nil) { // Either source can lack the labels.
		e := next.edit()
		e.Subject, e.Standing, outcome = cmp.Or(old.subject(), row.subject()), row.extra().Standing, admin.ImportUpdated
	}
	if outcome == admin.ImportPresent && next.Retention == old.Retention && next.Tombstone == old.Tombstone && next.Request == old.Request {
		return outcome, nil
	}
	return outcome, x.put(id, old, &next)
}

// responsesDiffer compares two completed rows. From NamedLevel, the headers of the cluster's own response do not count against
// the row of a table, which rarely stores them.
func (x reader) responsesDiffer(old, row *Row) bool {
	if old.Imported || !row.AnyFingerprint || x.Meta().FeatureLevel() < NamedLevel {
		return string(old.Response) != string(row.Response)
	}
	a, errA := DecodeResponse(old.Response)
	b, errB := DecodeResponse(row.Response)
	return errA != nil || errB != nil || a.Status != b.Status || string(a.Body) != string(b.Body)
}

// lacksGuard reports whether mergeRow would drop a guard of row, which leaves its order open to another payment. Only an
// imported record without labels can get them later.
func lacksGuard(old, row *Row) bool {
	if old.Imported && old.subject() == nil {
		return false
	}
	return slices.ContainsFunc(row.subject().Guards(), func(g onced.Guard) bool {
		return !slices.ContainsFunc(old.subject().Guards(), func(o onced.Guard) bool { return o.Name == g.Name && o.AcrossAccounts == g.AcrossAccounts })
	})
}

// requestsDiffer reports whether two values of Row.Request are known to have different methods or paths. It ignores
// case, escapes, and a trailing slash, because applications often normalize a path before they store it.
func requestsDiffer(a, b string) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	methodA, pathA := splitRequest(a)
	methodB, pathB := splitRequest(b)
	return differ(methodA, methodB) || differ(pathA, pathB)
}

// splitRequest returns the normalized method and path of "POST /charge", of either part alone, or of the gateway's
// "POST https://host/charge (comment)". Each is "" if it is not known.
func splitRequest(request string) (method, path string) {
	first, rest, _ := strings.Cut(request, " ")
	switch method = normalize(first); method {
	case "get", "post", "put", "patch", "delete":
		path, _, _ = strings.Cut(rest, " ")
	default:
		method, path = "", first
	}
	path, _, _ = strings.Cut(path, "?")
	if scheme, rest, _ := strings.Cut(path, "://"); scheme == "http" || scheme == "https" {
		host, _, _ := strings.Cut(rest, "/")
		path = rest[len(host):]
	}
	if !strings.HasPrefix(path, "/") || strings.HasSuffix(path, "…") { // The ellipsis marks a truncated path.
		return method, ""
	}
	return method, strings.TrimSuffix(normalize(path), "/") + "/"
}

// normalize decodes percent escapes and converts ASCII letters to lowercase. It avoids net/url and the Unicode tables,
// because nodes that were built with different versions of Go must get the same result.
func normalize(s string) string {
	lower := func(c byte) byte {
		if 'A' <= c && c <= 'Z' {
			return c - 'A' + 'a'
		}
		return c
	}
	digit := func(c byte) int { return strings.IndexByte("0123456789abcdef", lower(c)) }
	var normalized []byte
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '%' && i+2 < len(s) && digit(s[i+1]) >= 0 && digit(s[i+2]) >= 0 {
			c = byte(digit(s[i+1])<<4 | digit(s[i+2]))
			i += 2
		}
		normalized = append(normalized, lower(c))
	}
	return string(normalized)
}

func (x executor) importValue(id onced.ID, item *command.Item, maxKeys int64) (admin.ImportOutcome, error) {
	stored, err := x.Value(id)
	if err != nil {
		return 0, err
	}
	old, v := stored.At(x.now), importedValue(item, x.now)
	same := old != nil && string(old.Data) == string(v.Data)
	isExport := old != nil && item.CreatedAtMs != 0 && x.Meta().FeatureLevel() >= NamedLevel
	outcome := admin.ImportUpdated
	switch {
	case v.At(x.now) == nil:
		return admin.ImportExpired, nil
	case old == nil:
		outcome = admin.ImportAdded
	case isExport && v.Erased && !old.Erased && old.WrittenAt <= v.WrittenAt:
		x.requestPurge()
		if old.ExpiresAt == 0 || v.ExpiresAt != 0 && v.ExpiresAt < old.ExpiresAt {
			v.ExpiresAt = old.ExpiresAt
		}
	case isExport && old.WrittenAt < min(v.WrittenAt, x.Meta().gapSince()): // See supersedes.
		if old.Erased {
			v.Data, v.Erased = nil, true
		}
	case old.Erased || v.Erased: // An import does not restore content, or erase a later value.
		outcome = admin.ImportPresent
		if !old.Imported || old.ExpiresAt == 0 || v.ExpiresAt != 0 && v.ExpiresAt <= old.ExpiresAt {
			return outcome, nil
		}
		v.Data, v.Erased, v.WrittenAt, v.Lease = old.Data, old.Erased, old.WrittenAt, old.Lease
	case !same && (!old.Imported || item.Unknown && old.Lease == 0): // A marker conflicts with a result, as in mergeRow.
		return admin.ImportConflict, nil
	case !old.Imported:
		return admin.ImportPresent, nil
	case same:
		outcome, v.WrittenAt = admin.ImportPresent, old.WrittenAt
		if old.ExpiresAt == 0 || v.ExpiresAt != 0 && v.ExpiresAt < old.ExpiresAt {
			v.ExpiresAt = old.ExpiresAt
		}
	case v.ExpiresAt != 0: // The item can be a delayed copy of an earlier value that expires soon.
		v.ExpiresAt = max(v.ExpiresAt, old.ExpiresAt)
	}
	_, overQuota, err := x.putValue(id, stored, v, maxKeys)
	if overQuota {
		outcome = admin.ImportOverQuota
	}
	return outcome, err
}

func importedValue(item *command.Item, now int64) *Value {
	v := &Value{Imported: true, Data: item.Value, WrittenAt: cmp.Or(item.CreatedAtMs, now), ExpiresAt: item.ExpiresAtMs}
	if item.Erased {
		v.Data, v.Erased = nil, true
	}
	if v.ExpiresAt == 0 && item.RetentionMs != 0 {
		v.ExpiresAt = now + item.RetentionMs
	}
	if item.Unknown {
		v.Lease = 1 // the shortest lease, because the application reports the outcome only to the source
	}
	return v
}

// ImportCommand returns the command for an import.
func ImportCommand(r admin.ImportRequest) *command.Command {
	c := &command.Import{MaxKeys: r.MaxKeys}
	if len(r.Routes) > 0 {
		c.Routes = (&Routes{List: r.Routes}).Append(nil)
	}
	for _, item := range r.Items {
		m := &command.Item{
			Id: idMessage(item.ID), Unknown: item.State == onced.StateUnknown, AnyFingerprint: item.Fingerprint == nil,
			CreatedAtMs: int64(item.CreatedAt), CompletedAtMs: int64(item.CompletedAt), ExpiresAtMs: int64(item.ExpiresAt),
			RetentionMs: item.Retention.Milliseconds(), TombstoneMs: item.Tombstone.Milliseconds(),
			Attempt: item.Attempt, Route: item.Route, Request: item.Request, UnknownReason: item.UnknownReason,
			Checkpoint: item.Checkpoint, Response: responseMessage(item.Response),
			Subject: subjectMessage(item.Subject), Declined: item.Declined, Allowed: item.Allowed, Erased: item.Erased,
			OrderStatus: string(item.OrderStatus), Operation: openOperationMessage(item.Operation),
		}
		if item.Fingerprint != nil {
			m.Fingerprint = []byte(*item.Fingerprint)
		}
		if item.Value != nil {
			m.IsValue, m.Value = true, []byte(*item.Value)
		} else if item.Retention == 0 {
			m.RetentionMs = onced.DefaultRetention.Milliseconds()
		}
		c.Items = append(c.Items, m)
	}
	return &command.Command{Kind: &command.Command_Import{Import: c}}
}

// ImportResult returns the result of an import.
func ImportResult(r Result) ([]admin.ImportOutcome, error) {
	if r.Outcome != OutcomeDone {
		return nil, ProblemOf(onced.ID{}, r)
	}
	outcomes := make([]admin.ImportOutcome, len(r.Values))
	for i, b := range r.Values {
		outcomes[i] = admin.ImportOutcome(b)
	}
	return outcomes, nil
}
