package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/gorilla/mux"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// Cluster describes the node's cluster.
type Cluster interface {
	// Status returns the cluster as this node sees it. It returns within about a second.
	Status(context.Context) admin.ClusterStatus
	// Ready returns nil if the node can process requests, and otherwise an error with the reason. It does not block.
	Ready() error
	// Role returns "leader" if the node serves as the leader, and "follower" if another node does. It returns "" if the
	// leader is unknown or the node is not ready. It is called for every response and does not block.
	Role() string
}

// Admin changes and backs up the cluster. Its errors are *onced.Problem and *admin.MembershipError.
type Admin interface {
	// AddMember adds a node. It does nothing if the node already is a member at this address.
	AddMember(ctx context.Context, id, address string) (admin.Member, error)
	// RemoveMember removes a node. Unless force is set, it fails if the remaining nodes have no majority.
	RemoveMember(ctx context.Context, id string, force bool) error
	// Diagnose measures all members that respond. It returns within 5 seconds.
	Diagnose(context.Context) admin.Diagnosis
	// Backup returns a copy of the table. If stale is set, it copies the node's own table, which can be out of date.
	Backup(ctx context.Context, stale bool) (*admin.Backup, error)
	// CompareTables returns a page of the differences between the members' tables.
	CompareTables(ctx context.Context, cursor string) (replicas.Page, error)
	// ClearIncident ends the incident about such differences, and returns its description.
	ClearIncident(context.Context) (string, error)
}

func (c *call) cluster() error {
	return c.replyJSON(visibleTo(c.caller, c.clusterStatus(c.r.Context())))
}

func (a *api) clusterStatus(ctx context.Context) admin.ClusterStatus {
	status := a.Cluster.Status(ctx)
	if status.Members == nil {
		status.Members = []admin.Member{}
	}
	status.Services = a.tokenAuth().services()
	sumReports(&status)
	status.Assess(time.Now())
	return status
}

func (c *call) diagnosis() error { return c.replyJSON(c.Admin.Diagnose(c.r.Context())) }

func (c *call) whoami() error {
	if logs.ConsoleCallOf(c.r.Context()) == logs.ConsoleSignIn {
		c.audit(c.verb(), nil)
	}
	var services admin.Services
	if !c.caller.confined && !c.caller.seesOnlyHealth() {
		services = c.tokenAuth().services()
	}
	return c.replyJSON(struct {
		Name   string   `json:"name"`
		Tenant string   `json:"tenant"`
		Roles  []string `json:"roles"`

		ReadsAllTenants bool           `json:"reads_all_tenants,omitempty"`
		Services        admin.Services `json:"services,omitzero"`
	}{c.caller.Name, c.id.Tenant, c.caller.Roles.Names(), c.caller.readsAllTenants, services})
}

func (c *call) replyJSON(v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encoding the response: %w", err)
	}
	c.reply(http.StatusOK, "ok", body)
	return nil
}

func (c *call) metrics() error {
	c.info.outcome = "ok"
	if c.caller.Roles.Check(tokens.MayReadAllMetrics) == nil {
		c.Metrics.Handler().ServeHTTP(c.w, c.r)
	} else {
		c.Metrics.HandlerWithoutPaths().ServeHTTP(c.w, c.r)
	}
	return nil
}

func (c *call) addMember() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	id, address, err := wire.DecodeMember(data)
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	member, err := c.Admin.AddMember(ctx, id, address)
	c.auditMember("add member", err, id, slog.String("address", address))
	if err != nil {
		return c.failMembership(err)
	}
	return c.replyJSON(member)
}

func (c *call) removeMember() error {
	id, err := url.PathUnescape(mux.Vars(c.r)["id"])
	if err != nil {
		return onced.Problemf(onced.CodeInvalidRequest, "the node ID in the path is not percent-encoded correctly")
	}
	force, reason, err := c.params.forceAndReason()
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	err = c.Admin.RemoveMember(ctx, id, force)
	c.auditMember("remove member", err, id, slog.String("reason", reason), slog.Bool("force", force))
	if err != nil {
		return c.failMembership(err)
	}
	c.replyNoContent()
	return nil
}

// failMembership sends a MembershipError, which has its own status. It returns any other error.
func (c *call) failMembership(err error) error {
	var rejected *admin.MembershipError
	if !errors.As(err, &rejected) {
		return err
	}
	c.info.outcome = string(onced.CodeInvalidRequest)
	wire.WriteProblem(c.w, onced.Problemf(onced.CodeInvalidRequest, "%s", rejected.Detail), rejected.Status)
	return nil
}

func (c *call) auditMember(action string, err error, id string, attrs ...slog.Attr) {
	var rejected *admin.MembershipError
	if errors.As(err, &rejected) {
		err = onced.Problemf(onced.CodeInvalidRequest, "%s", rejected.Detail)
		attrs = append(attrs, slog.String("detail", rejected.Detail))
	}
	c.audit(action, err, append(attrs, slog.String("member", id))...)
}

// Headers of a backup.
const (
	BackupIndexHeader   = "Onced-Backup-Index"   // the backup contains at least all log entries up to this one
	BackupClusterHeader = "Onced-Backup-Cluster" // the ID of the cluster
)

// backupChunkTimeout is the time limit for sending one chunk of a backup. The whole backup has no limit.
const backupChunkTimeout = 30 * time.Second

func (c *call) backup() error {
	stale, err := c.params.boolean("stale")
	if err != nil {
		return err
	}
	if c.service != "" {
		return onced.Problemf(onced.CodeInvalidRequest, "a backup covers all services; for one, use onced export")
	}
	if c.r.Method == http.MethodHead {
		return onced.Problemf(onced.CodeInvalidRequest, "a backup does not support HEAD; use GET")
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	b, err := c.Admin.Backup(ctx, stale)
	if err != nil {
		c.audit("backup", err)
		return err
	}
	defer b.Close()
	h := c.w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Length", strconv.FormatInt(b.Size, 10))
	h.Set("Cache-Control", "no-store")
	h.Set(BackupIndexHeader, strconv.FormatUint(b.Index, 10))
	h.Set(BackupClusterHeader, b.ClusterID)
	c.w.WriteHeader(http.StatusOK)
	n, err := io.CopyBuffer(chunkWriter{c.w, http.NewResponseController(c.info.ResponseWriter)}, struct{ io.Reader }{b}, make([]byte, 256<<10))
	if err == nil && n != b.Size {
		err = io.ErrUnexpectedEOF
	}
	c.audit("backup", err, slog.Int64("bytes", n))
	if err != nil {
		c.Logger.Warn("sending a backup failed", "error", err, "request_id", c.info.requestID)
		panic(http.ErrAbortHandler) // closes the connection, so that the client notices
	}
	c.info.outcome = "ok"
	return nil
}

// chunkWriter sets a deadline for each write.
type chunkWriter struct {
	io.Writer
	control *http.ResponseController
}

func (w chunkWriter) Write(b []byte) (int, error) {
	if err := w.control.SetWriteDeadline(time.Now().Add(backupChunkTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	return w.Writer.Write(b)
}

// Membership identifies a node and its cluster. If Config.Cluster or Config.Admin implements it, every response names
// the cluster, and the API refuses the calls that are meant for another one.
type Membership interface {
	// Membership returns the node's name, the cluster's ID, and the number of members. The ID is "" if the node has no
	// cluster yet. It is called for every request and does not block.
	Membership() (node, clusterID string, members int)
}

// rejectOtherClusters names the node's cluster in the response, and refuses a request that names another one.
func (a *api) rejectOtherClusters(next http.Handler) http.Handler {
	m, ok := a.Cluster.(Membership)
	if !ok {
		if m, ok = a.Admin.(Membership); !ok {
			return next
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		node, cluster, members := m.Membership()
		h, values := w.Header(), []string{strconv.Itoa(members), cluster} // one allocation for both headers
		h[wire.MembersHeader] = values[:1:1]
		if cluster != "" {
			h[wire.ClusterHeader] = values[1:]
		}
		if r.URL.Path == "/healthz" { // Other responses have eight headers. With a ninth, their map would have to grow.
			h.Set(wire.NodeHeader, node)
		}
		named := r.Header[wire.ClusterHeader]
		i := slices.IndexFunc(named, func(id string) bool { return id != "" && id != cluster })
		if i < 0 {
			next.ServeHTTP(w, r)
			return
		}
		// The status is not 421, after which proxies and fetch repeat a request on their own.
		p := &onced.Problem{Code: onced.CodeUnavailable, Detail: otherCluster(node, cluster, named[i]), RetryAfter: time.Second}
		if cluster != "" && named[i] != wire.UnknownCluster { // Otherwise, the node or the caller is starting.
			if name := a.noteRefusal(r, otherClusterCause); name != "" {
				a.auditLog.Refusal(r.Context(), actorOf(r, name), "other_cluster", p)
			}
		}
		infoOf(w).outcome = "other_cluster"
		h.Set("Connection", "close") // A load balancer then picks a node again.
		wire.WriteRefusal(w, p, wire.Identity{Cluster: cluster, Members: members})
	})
}

// otherCluster explains why a node refuses a call for the cluster named.
func otherCluster(node, cluster, named string) string {
	switch {
	case cluster == "":
		return fmt.Sprintf("node %s has not found its cluster yet; nothing was done", node)
	case named == wire.UnknownCluster:
		return fmt.Sprintf("the caller does not know its cluster yet, and node %s belongs to cluster %s; nothing was done; "+
			"if this persists, set the caller's cluster ID", node, cluster)
	}
	return fmt.Sprintf("the call is for cluster %.40q, but node %s belongs to cluster %s; nothing was done; "+
		"check the caller's list of nodes and its cluster ID", named, node, cluster)
}

func (c *call) compare() error {
	page, err := c.Admin.CompareTables(c.r.Context(), c.params["cursor"])
	if c.params["cursor"] == "" {
		c.audit("compare", err)
	}
	if err != nil {
		return err
	}
	return c.replyJSON(page)
}

func (c *call) clearIncident() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	cleared, err := c.Admin.ClearIncident(ctx)
	c.audit("clear incident", err, slog.String("incident", cleared))
	if err != nil {
		return err
	}
	return c.replyJSON(map[string]string{"cleared": cleared})
}
