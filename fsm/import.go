package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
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
		} else if x.Meta().Memory != nil && admin.IsMemoID(recordID(item.Id)) {
			store = x.importMemos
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
		return admin.ImportExpired, x.remember(id, row)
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
			Declined: item.Declined, Allowed: item.Allowed, Checked: item.Checked,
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
	case old.IsUnconfirmed() && row.extra().Standing.Checked && row.CreatedAt == old.CreatedAt: // It was checked after a backup.
		checked := *old
		checked.edit().Standing.Checked = true
		return admin.ImportUpdated, x.put(id, old, &checked)
	case !old.followsImports() || old.IsKept():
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
			OrderStatus: string(item.OrderStatus), Checked: item.Checked, Operation: openOperationMessage(item.Operation),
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

// This part imports an export over an earlier state of the same history, as a restore leaves it (spec §3.12). It needs NamedLevel.

// isRestored reports whether a row was last reserved, renewed, or completed before the latest gap. The cluster may then have
// missed what became of it.
func (x reader) isRestored(r *Row) bool {
	heard := max(r.CreatedAt, r.CompletedAt, r.extra().StartedAt, r.LeaseUntil-r.Lease)
	if n := r.named(); n != nil {
		heard = max(heard, n.Since)
	}
	return heard < x.Meta().gapSince()
}

// isSameRequest reports whether the fingerprints of two rows allow them to belong to the same request, even if one is erased.
func isSameRequest(id onced.ID, a, b *Row) bool {
	return a.AnyFingerprint || b.AnyFingerprint || a.Fingerprint == b.Fingerprint ||
		(a.IsErased() || b.IsErased()) && stored.ErasedFingerprint(id, a.Fingerprint) == stored.ErasedFingerprint(id, b.Fingerprint)
}

// shareErasure erases both the table's row and the new row of an item if one is erased, and both belong to the same request. It
// returns the table's row. old can be nil.
func (x executor) shareErasure(id onced.ID, old, row *Row) (*Row, error) {
	switch {
	case old.StateAt(x.now) == onced.StateAbsent || old.IsErased() == row.IsErased() || !isSameRequest(id, old, row):
		return old, nil
	case old.IsErased() && old.Extra.ErasedAt < row.CreatedAt: // The key has been used again.
		return old, nil
	case old.IsErased():
		if e := row.edit(); row.hasSteps() {
			e.StepSeed = row.stepSeed(id)
		}
		row.Extra.ErasedAt = old.Extra.ErasedAt
		return old, nil
	case row.StateAt(x.now) == onced.StateAbsent && old.CreatedAt > row.CreatedAt: // The key has been used again.
		return old, nil
	}
	if err := x.eraseImported(id, old); err != nil {
		return nil, err
	}
	return x.Row(id)
}

// eraseImported erases a row, which can be nil, with its steps.
func (x executor) eraseImported(id onced.ID, row *Row) error {
	if row == nil || row.IsErased() {
		return nil
	}
	x.requestPurge()
	return x.eraseRecord(id, &command.Erase{})
}

// supersedes reports whether the row of an exported item is a later state of the key than old.
func (x reader) supersedes(id onced.ID, old, row *Row) bool {
	switch {
	case old.isMissingStep():
		return !row.isMissingStep()
	case !x.isRestored(old):
		return false
	case row.CreatedAt != old.CreatedAt: // The key became unused, and was reserved again.
		return row.CreatedAt > old.CreatedAt && !(old.Settled() && dropsGuard(id, old, row))
	case !isSameRequest(id, old, row) || row.Attempt < old.Attempt:
		return false
	case old.Settled() && old.extra().Standing.OrderPaid: // See storeLateResponse.
		return row.Settled() && row.CompletedAt > old.CompletedAt
	case old.Settled(): // See reopenWithoutResult.
		return old.extra().Step != nil && row.Attempt > old.Attempt
	case row.Settled():
		return true
	case old.isAheadOf(row):
		return false
	case row.hasSteps() && row.named() == nil && row.subject().IsGuarded() && !old.Imported: // See isIdle and paymentToCheck.
		return true
	}
	return row.Attempt > old.Attempt || row.isAheadOf(old) || !row.IsErased() && row.Checkpoint != nil && string(row.Checkpoint) != string(old.Checkpoint)
}

// dropsGuard reports whether old blocks an order that row lacks. The item can be from an unrelated cluster, so that is a conflict.
func dropsGuard(id onced.ID, old, row *Row) bool {
	kept := GuardIDs(id.Tenant, row.subject())
	return slices.ContainsFunc(old.GuardIDs(id), func(guard onced.ID) bool { return !slices.Contains(kept, guard) })
}

// replaceRow stores a row that supersedes old. It deletes the restored steps that the source no longer has.
func (x executor) replaceRow(id onced.ID, old, row *Row, item *command.Item) (err error) {
	isSameRecord := row.CreatedAt == old.CreatedAt
	if row.Token = old.Token; !isSameRecord { // The holder of old must not complete another request.
		if row.Token, err = x.nextToken(); err != nil {
			return err
		}
	}
	row.keepSteps(old)
	for _, s := range old.extra().Steps {
		stepID := old.stepID(id, s.Name)
		step, err := x.Row(stepID)
		isGone := !isSameRecord || item.Operation != nil && !slices.Contains(item.Operation.Required, s.Name)
		if err == nil && isGone && step != nil && !step.Imported && x.isRestored(step) {
			err = x.put(stepID, step, nil)
		}
		if err != nil {
			return err
		}
	}
	return x.put(id, old, row)
}

// importRoutes remembers the settings with which another cluster's keys were written, so that spec §3.11 protects those keys here,
// too. encoded is the result of Routes.Append.
func (x executor) importRoutes(encoded []byte) (Outcome, error) {
	if len(encoded) == 0 {
		return OutcomeDone, nil
	}
	routes, err := DecodeRoutes(encoded)
	if err != nil {
		return 0, err
	}
	meta := x.Meta()
	e := editRoutes(meta)
	for _, r := range routes.List {
		if !e.importRoute(r) {
			return OutcomeTooManyRoutes, nil
		}
	}
	meta.Routes = e.result(meta.Routes)
	x.PutMeta(meta)
	return OutcomeDone, nil
}

// importRoute reports whether there was room for the route. It never overrules an operator or a refusal.
func (e *routeEditor) importRoute(r routelist.RouteState) bool {
	s := e.Find(r.ID)
	isNew := s == nil
	if isNew {
		if s = e.add(r.ID, r.Route); s == nil {
			return false
		}
		s.SeenAt = e.Now - onced.Instant(routelist.ClaimMemory.Milliseconds()) // No gateway runs it here yet.
	}
	s.LiveUntil, s.GuardedUntil = max(s.LiveUntil, r.LiveUntil), max(s.GuardedUntil, r.GuardedUntil)
	if s.Status == routelist.RouteActive || s.Status == routelist.RouteRetired || !isNew && len(e.Hides(s.Claim())) > 0 {
		return true
	}
	s.Status, s.RefusedAt, s.InUse = routelist.RouteActive, 0, false
	s.AcceptedAt, s.Gap = max(s.AcceptedAt, r.AcceptedAt), e.merge(s.Gap, r.Gap)
	s.Replaces = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Replaces, r.Replaces))))
	e.joinGap(s)
	// Gateways that have started before the import must claim their routes again. One that has keys of its own keeps working, and
	// the status reports it.
	for i := range e.Routes {
		if o := &e.Routes[i]; o != s && e.Running(o) && o.LiveUntil <= e.Now && o.Service != "" && o.MayShareService(&s.Route) {
			o.Status, o.UnguardedAt = routelist.RouteWaiting, 0
		}
	}
	return true
}

// This part exports and imports operations that have steps or a name. Their steps are items of their own.

// missingStep is the reason of a step that an imported operation has begun. It is stored, so it must not change.
const missingStep = "the step began before its operation was imported, and no import has had its result"

// isMissingStep reports whether a row only stands in for the item of a step.
func (r *Row) isMissingStep() bool { return r.Imported && r.UnknownReason == missingStep }

// exportOperation returns admin.Item.Operation.
func (r *Row) exportOperation(now int64) *admin.ItemOperation {
	e, o := r.extra(), &admin.ItemOperation{}
	if n := e.Named; n != nil && !r.IsErased() {
		o = &admin.ItemOperation{Name: n.Name, Account: n.Account, Caller: n.Caller, Input: n.Input, Payment: n.Payment, Replaced: n.Replaced}
		if n.Canceled != 0 {
			o.Canceled = n.Canceled.String()
		}
	} else if len(r.stepNames(now)) == 0 {
		return nil
	}
	o.StepSeed, o.RanOutsideSteps = e.StepSeed, e.Standing.RanOutsideSteps
	if r.IsOpen() && !r.IsErased() {
		o.Tag = stored.TagOf(r.Owner)
	}
	for _, s := range e.Steps {
		o.Steps = append(o.Steps, s.Name)
		switch {
		case s.Skipped:
			o.Skipped = append(o.Skipped, s.Name)
		case s.Done || s.ReleasedIn == 0 && (!r.isCanceled() || s.Name != e.Named.Payment): // A canceled payment has no record.
			o.Required = append(o.Required, s.Name)
		}
	}
	return o
}

func openOperationMessage(o *admin.ItemOperation) *command.OpenOperation {
	if o == nil {
		return nil
	}
	m := &command.OpenOperation{
		Steps: o.Steps, Skipped: o.Skipped, Required: o.Required, Payment: o.Payment, Replaced: o.Replaced,
		StepSeed: o.StepSeed, RanOutsideSteps: o.RanOutsideSteps, Tag: o.Tag,
	}
	if o.Name != "" {
		m.Call = &command.Call{Name: o.Name, Account: o.Account, Caller: o.Caller, Input: o.Input}
	}
	for outcome := range cancelReasons {
		if outcome.String() == o.Canceled {
			m.Canceled = uint32(outcome)
		}
	}
	return m
}

// importOperation gives a new row its steps. An unknown row becomes unfinished, and waits for an operator if it has a name. o can
// be nil.
func (r *Row) importOperation(o *command.OpenOperation, now int64) {
	if o == nil {
		return
	}
	e := r.edit()
	e.StepSeed = o.StepSeed
	for _, name := range o.Steps {
		s := StepName{Name: name, Skipped: slices.Contains(o.Skipped, name)}
		if !s.Skipped && !slices.Contains(o.Required, name) {
			s.ReleasedIn = releasedElsewhere
		}
		e.Steps = append(e.Steps, s)
	}
	if !r.IsOpen() {
		return
	}
	r.Phase, r.Retry, r.EarlierMayHaveRun, r.Owner = PhaseRunning, true, len(o.Steps) > 0, o.Tag
	e.Resumable, e.Standing.RanOutsideSteps = true, o.RanOutsideSteps
	if c := o.Call; c != nil {
		e.Named = &Named{
			Name: c.Name, Account: c.Account, Caller: c.Caller, Input: c.Input,
			Since: now, Stopped: onced.StoppedByGap, Payment: o.Payment, Replaced: o.Replaced, Canceled: Outcome(o.Canceled),
		}
	}
}

// releasedElsewhere is the StepName.ReleasedIn of a step that was released before an import. No attempt has this number.
const releasedElsewhere = 1<<31 - 1

// importSteps ties the steps of an imported operation to it, whether their own items come earlier or later.
func (x executor) importSteps(id onced.ID, item *command.Item, changed bool) error {
	if item.Operation == nil { // The ID of a value need not be valid for a row.
		return nil
	}
	op, err := x.Row(id)
	if err != nil || !op.hasSteps() {
		return err
	}
	// A step is unknown until its item arrives, or a resume after an incomplete import would repeat it. If only this cluster
	// has erased the operation, such a record also keeps the content of the item out.
	if op.IsOpen() && changed || op.IsErased() && !item.Erased {
		for _, name := range item.Operation.Required {
			missing := &command.Item{
				Unknown: true, UnknownReason: missingStep, Erased: op.IsErased(), Route: op.Route, CreatedAtMs: op.CreatedAt, RetentionMs: op.Retention,
			}
			step, err := x.find(op.stepID(id, name))
			if err == nil && step == nil && op.stepIndex(name) >= 0 {
				_, err = x.importRow(op.stepID(id, name), missing, 0)
			} else if err == nil && op.IsErased() {
				err = x.eraseImported(op.stepID(id, name), step)
			}
			if err != nil {
				return err
			}
		}
	}
	if op.Settled() {
		return x.endSteps(id, op, op.ExpiresAt())
	}
	return x.endSteps(id, op, never)
}

// followsImports reports whether a later import can change the row. That ends when it is resumed.
func (r *Row) followsImports() bool {
	return r.Imported && (r.named() == nil || r.named().Stopped == onced.StoppedByGap)
}

// isAheadOf reports whether the row is an operation with steps or a name that has gone further than old in some respect.
func (r *Row) isAheadOf(old *Row) bool {
	if n, was := r.named(), old.named(); n != nil && !r.IsErased() &&
		(was == nil || n.Canceled != 0 && was.Canceled == 0 || n.Replaced && !was.Replaced || n.Payment != "" && was.Payment == "") {
		return true
	}
	return slices.ContainsFunc(r.extra().Steps, func(s StepName) bool {
		at := old.stepIndex(s.Name)
		return at < 0 || s.Skipped && !old.Extra.Steps[at].Skipped
	})
}

// keepSteps copies from old, which r replaces, what the item lacks: the operation of a step, or the steps of an operation.
func (r *Row) keepSteps(old *Row) {
	was := old.extra()
	if was.Step != nil {
		e := r.edit()
		e.Step, e.EndsAt = was.Step, was.EndsAt
	}
	if old.hasSteps() && !r.hasSteps() && r.Settled() && r.CreatedAt == old.CreatedAt {
		e := r.edit()
		e.Steps, e.StepSeed = was.Steps, was.StepSeed
	}
}
