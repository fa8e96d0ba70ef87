package server

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/signal"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
)

// PrepareSignals keeps SIGHUP from ending the process, even during startup, and returns the channel that receives it.
// It also ignores SIGPIPE, so that the process keeps running if the reader of its log exits.
func PrepareSignals() <-chan os.Signal {
	signal.Ignore(syscall.SIGPIPE)
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	return hangups
}

// reloadOnHangup calls reload at every SIGHUP, until stop is called.
func reloadOnHangup(hangups <-chan os.Signal, reload func()) (stop func()) {
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-hangups:
				reload()
			case <-done:
				return
			}
		}
	}()
	return func() { close(done) }
}

// What remains after a failed reload, for describeReload.
const (
	oldTokens       = "its tokens, so revoked tokens still work"
	oldToken        = "its token"
	oldCertificates = "its certificates, so it keeps the old ones"
	oldAuthorities  = "its certificate authorities, so it keeps the old ones"
	oldSettings     = "its settings, so new routes are not protected"
)

func (s *nodeServer) reload() {
	tokensRead, certificatesRead := s.reloadTokens(), s.reloadCertificate()
	keysRead := s.reloadEncryptionKeys()
	next, err := s.load()
	if err == nil && next.TokensFile != s.settings.TokensFile {
		s.log.Error("reload failed: restart to use another tokens_file", "in_use", s.settings.TokensFile)
		tokensRead = false
	}
	if err == nil && next.NotifySecretFile == s.settings.NotifySecretFile && next.NotifyURL == s.settings.NotifyURL &&
		!reflect.DeepEqual(next.Receiver, s.settings.Receiver) {
		s.log.Warn("restart to use the new secret in notify_secret_file")
	}
	valid := s.useRoutes(next.Gateway, s.settings, next, err)
	clusterRead := s.reloadClusterTLS() // It comes last, because it waits for members that do not respond.
	s.node.SetFinding(admin.FindingReloadFailed,
		describeReload(s.settings.NodeID, map[string]bool{oldTokens: tokensRead, oldCertificates: certificatesRead,
			s.oldClusterTLS(): clusterRead, oldSettings: valid, oldEncryptionKeys: keysRead}))
}

// reloadTokens does not depend on the other settings: an error in one of them must not keep a revoked token valid.
func (s *nodeServer) reloadTokens() (ok bool) {
	if s.credentials == nil {
		return true
	}
	table, err := tokens.Load(s.settings.TokensFile)
	if err != nil {
		s.log.Error("reload failed: keeping the old tokens", "error", disk.Explain(err))
		return false
	}
	s.credentials.Use(table)
	if s.redis != nil {
		s.redis.CredentialsChanged()
	}
	s.log.Info("reloaded the tokens", "tokens", table.Len())
	s.warnNoTokens(table.Len())
	return true
}

func (s *nodeServer) warnNoTokens(tokens int) {
	if tokens == 0 {
		s.log.Warn("tokens_file: the file contains no tokens, so every call is refused unless the cluster stores its token")
	}
}

// reloadCertificate reloads the certificate of the API.
func (s *nodeServer) reloadCertificate() (ok bool) {
	if s.certificate == nil {
		return true
	}
	old := s.certificate.Chain()
	if err := s.certificate.Reload(); err != nil {
		s.log.Error("reload failed: keeping the old API certificate", "error", disk.Explain(err))
		return false
	}
	s.log.Info("reloaded the API certificate")
	s.warnCertificate()
	if certificate.NeedsOtherAuthority(old, s.certificate.Chain()) {
		s.warnNewIssuer()
	}
	return true
}

// warnNewIssuer sets no finding, because the node cannot know whether its callers already trust the issuer.
func (s *nodeServer) warnNewIssuer() {
	s.log.Warn("http_tls_cert has a new issuer: add it to the ca of all callers before you restart anything", "issuer", s.certificate.Leaf().Issuer)
	warning := reports.Warning{Kind: reports.NewIssuer, Subject: s.settings.NodeID}
	_ = s.reports.Report(context.Background(), reports.Report{Warnings: []reports.Warning{warning}}) // It cannot fail.
}

func (s *nodeServer) warnCertificate() {
	if s.certificate == nil {
		return
	}
	if err := s.certificate.Check(time.Now()); err != nil {
		s.log.Warn("http_tls_cert: clients will reject the certificate", "error", err)
	}
}

// describeReload returns the text of the finding after a reload, given which parts have succeeded. It omits the errors, which
// can quote a file.
func describeReload(process string, succeeded map[string]bool) string {
	maps.DeleteFunc(succeeded, func(_ string, ok bool) bool { return ok })
	if len(succeeded) == 0 {
		return ""
	}
	return process + " could not reload " + strings.Join(slices.Sorted(maps.Keys(succeeded)), ", and ") +
		": its log says why; correct the file, and send SIGHUP again"
}

// useRoutes applies the gateway configuration of the next settings, which were read with err. All other settings need a
// restart. It reports whether the settings are valid. They can be, and still wait for an operator.
func (l *listeners) useRoutes(routes *gateway.Config, current, next any, err error) (valid bool) {
	if err != nil {
		l.log.Error("reload failed: keeping the old settings", "error", err)
		return false
	}
	if changed := changedSettings(current, next); len(changed) > 0 {
		l.log.Warn("restart to apply changed settings", "settings", changed)
	}
	switch {
	case l.gateway == nil && routes == nil:
		return true
	case l.gateway == nil || routes == nil:
		l.log.Warn("restart to add or remove the gateway")
		return true
	}
	if err := l.gateway.Reload(*routes); err != nil {
		l.log.Error("reload failed: keeping the old routes", "error", disk.Explain(err))
		return errors.Is(err, gateway.ErrHidesKeys)
	}
	l.log.Info("reloaded the routes", "routes", len(routes.Routes))
	return true
}

// changedSettings returns the flags whose values differ.
func changedSettings(current, next any) (flags []string) {
	a, b := reflect.ValueOf(current), reflect.ValueOf(next)
	for i := range a.NumField() {
		flag := a.Type().Field(i).Tag.Get("name")
		if flag != "" && !reflect.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()) {
			flags = append(flags, flag)
		}
	}
	return flags
}
