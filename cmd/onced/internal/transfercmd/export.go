package transfercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/internal/wire"
)

// Export is onced export.
type Export struct {
	cli.ClusterFlags
	DataDir string `placeholder:"DIR" help:"Read the data directory of a stopped node instead of the cluster."`
	cli.KeyFileFlag
	File string `arg:"" help:"File to create, or - for standard output. It contains the keys of all tenants, unless --tenant or --service is set."`
}

// Run writes the export. A file gets its name only when it is complete.
func (c *Export) Run(a *cli.App) error {
	if c.DataDir != "" && c.Service != "" {
		return cli.Refuse(errors.New("--service and --data-dir exclude each other"))
	}
	if err := c.UseService(a); err != nil {
		return err
	}
	if c.File == "-" {
		_, err := c.write(a, a.Stdout)
		return err
	}
	file, err := cli.CreateDraft(c.File)
	if err != nil {
		return cli.Refuse(err)
	}
	defer os.Remove(file.Name())
	defer file.Close()
	to := &disk.Writer{File: file}
	keys, err := c.write(a, to)
	if err := cmp.Or(err, to.Wait()); err != nil {
		return fmt.Errorf("%s was not created: %w", c.File, err)
	}
	if err := cli.Publish(file, c.File); err != nil {
		return err
	}
	if c.JSON() {
		return json.NewEncoder(a.Stdout).Encode(map[string]any{"file": c.File, "keys": keys})
	}
	owner := "all tenants"
	if c.Tenant != "" {
		owner = "the tenant " + c.Tenant
	} else if c.Service != "" {
		owner = "the service " + c.Service
	}
	fmt.Fprintf(a.Stdout, "%s: the keys of %s, %s in total\n", c.File, owner, terminal.Thousands(keys))
	return nil
}

// write writes one line for each key, or for many remembered ones, and returns the number of keys.
func (c *Export) write(a *cli.App, to io.Writer) (keys int, err error) {
	if c.DataDir != "" {
		encryption, err := config.ReadEncryptionKeys(c.EncryptionKeyFile)
		if err != nil {
			return 0, cli.Refuse(err)
		}
		stored, err := cluster.OpenEncryptedKeys(a.Ctx, c.DataDir, encryption, a.NewLogger("warn", "text"))
		if err != nil {
			return 0, cli.OfflineError(err)
		}
		keys, err = c.writeFrom(a, stored, to)
		return keys, errors.Join(err, stored.Close())
	}
	nodes, _, err := transferClient(a, c.ClusterFlags)
	if err != nil {
		return 0, err
	}
	defer nodes.Close(a.Ctx)
	if keys, err = c.writeFrom(a, nodes, to); err != nil {
		return 0, err
	}
	if l, err := nodes.ListRoutes(a.Ctx); err == nil && l.Gap.Cause != "" {
		fmt.Fprintln(a.Stderr, "warning: this cluster has a gap, which an export keeps only for the routes of gateways; "+
			"in another cluster, middleware does not look up the missing keys, so import them first: see docs/changes.md#import-the-missing-keys")
	}
	return keys, nil
}

// exporter is the part of admin.Transfer that an export needs.
type exporter interface {
	Export(ctx context.Context, cursor string) (admin.ExportResult, error)
}

func (c *Export) writeFrom(a *cli.App, source exporter, to io.Writer) (keys int, err error) {
	bar := terminal.NewBar(a.Stderr)
	bar.Begin("export", "keys")
	defer bar.Finish()
	var page admin.ExportResult
	var last *admin.Item      // is not written yet, because the last line also has the routes
	used := map[string]bool{} // the routes of the records
	for more := true; more; more = page.NextCursor != "" {
		if page, err = source.Export(a.Ctx, page.NextCursor); err != nil {
			return 0, err
		}
		var lines []byte
		for _, item := range page.Items {
			item, count, err := c.selectKeys(item)
			if err != nil {
				return 0, err
			}
			if count > 0 {
				lines, last, used[item.Route] = c.appendLine(lines, last, nil), &item, true
				keys += count
			}
		}
		if page.NextCursor == "" {
			lines = c.appendLine(lines, last, slices.DeleteFunc(page.Routes, func(s routelist.RouteState) bool {
				now := onced.InstantOf(time.Now())
				isLive := c.Tenant == "" && s.LiveUntil > now // A record can name its route in an earlier spelling.
				isForeign := !stored.InService(s.ID, c.ChosenService()) || c.Tenant != "" && s.Private != onced.ServiceOf(c.Tenant)
				return isForeign || !used[s.Match] && !isLive && !s.Gap.OpenAt(now)
			}))
		}
		if _, err := to.Write(lines); err != nil {
			return 0, err
		}
		bar.Show(0, terminal.Thousands(keys)+" keys") // The total is not known.
	}
	return keys, nil
}

// selectKeys returns the part of an item that belongs in the export, and the number of its keys.
func (c *Export) selectKeys(item admin.Item) (_ admin.Item, keys int, _ error) {
	if !admin.IsMemoID(item.ID) {
		if c.Tenant != "" && item.Tenant != c.Tenant || !stored.InService(item.Tenant, c.ChosenService()) {
			return admin.Item{}, 0, nil
		}
		return item, 1, nil
	}
	memos, err := item.Memos()
	memos = slices.DeleteFunc(memos, func(m stored.Memo) bool { return !m.InService(c.ChosenService()) })
	if c.Tenant != "" {
		memos = stored.OnlyTenant(memos, c.Tenant)
	}
	if len(memos) == 0 {
		return admin.Item{}, 0, err
	}
	return admin.MemoItem(memos), len(memos), nil
}

// appendLine appends nothing if item is nil.
func (c *Export) appendLine(lines []byte, item *admin.Item, routes []routelist.RouteState) []byte {
	if item == nil {
		return lines
	}
	line := wire.EncodeLine(*item, routes)
	if c.File == "-" {
		line = []byte(escapeInvisible(string(line)))
	}
	return append(append(lines, line...), '\n')
}

// transferClient returns a client that repeats its calls during an election, and the ID of the cluster. It fails
// immediately if no node responds.
func transferClient(a *cli.App, c cli.ClusterFlags) (_ *remote.Client, clusterID string, _ error) {
	c.Tenant = "" // Each item names its tenant.
	var status admin.ClusterStatus
	if err := c.TryNodes(a, func(n cli.NodeAPI) error { return n.Call(a.Ctx, http.MethodGet, "/v1/cluster", nil, &status) }); err != nil {
		return nil, "", err
	}
	cfg, err := c.ClientConfig()
	if err != nil {
		return nil, "", err
	}
	cfg.Rounds, cfg.Timeout, cfg.TryTimeout = 0, time.Minute, cli.KeyTimeout
	k, err := remote.New(cfg)
	if err != nil {
		return nil, "", cli.Refuse(err)
	}
	return k, status.ClusterID, nil
}
