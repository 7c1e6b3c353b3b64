package serve

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/muster-hq/muster/cluster/backup"
	"github.com/muster-hq/muster/internal/sleep"
)

// secretFile is a file with a secret. It is read at each use, so it can be replaced while the node runs. While it is
// invalid, the previous secret stays in use. It is safe for concurrent use.
type secretFile struct {
	flag, path string
	check      func(secret string) error // may be nil
	log        *slog.Logger

	mu      sync.Mutex
	secret  string
	refusal string // why the file is not used, as last logged
}

func (f *secretFile) read() (string, error) {
	secret, err := readSecret(f.path)
	if err == nil && f.check != nil {
		if err := f.check(secret); err != nil {
			return "", fmt.Errorf("%s: %w", f.path, err)
		}
	}

	return secret, err
}

// get reads the file and returns the secret in it. If the file is unreadable or invalid, it returns the last valid
// secret, and logs each distinct error once. It returns "" if f is nil.
func (f *secretFile) get() string {
	if f == nil {
		return ""
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	secret, err := f.read()
	if err != nil {
		if err.Error() != f.refusal {
			f.log.Error("a secret file is invalid; the previous secret stays in use", "flag", f.flag, "error", err)
		}

		f.refusal = err.Error()
		return f.secret
	}

	if secret != f.secret {
		f.log.Info("reloaded a secret file", "flag", f.flag)
	}

	f.secret = secret
	f.refusal = ""
	return secret
}

// reload reads the file now, and logs again why it is not used. f may be nil.
func (f *secretFile) reload() {
	if f == nil {
		return
	}

	f.mu.Lock()
	f.refusal = ""
	f.mu.Unlock()
	f.get()
}

// secretFiles are a node's credentials for other services. Those that are not configured are nil.
type secretFiles struct{ bus, smtp, oidc, backup, auditBucket, auditToken *secretFile }

// openSecretFiles loads the secret files of the services that are configured. Unlike later reloads, this first read
// must succeed. It returns a usage error for each invalid file.
func (c config) openSecretFiles(log *slog.Logger) (secretFiles, error) {
	var errs []error
	open := func(service, flag, path string, check func(string) error) *secretFile {
		if service == "" || path == "" {
			return nil
		}

		f := &secretFile{flag: flag, path: path, check: check, log: log}
		var err error
		if f.secret, err = f.read(); err != nil {
			errs = append(errs, usagef("%s: %w", flag, err))
		}

		return f
	}

	files := secretFiles{
		bus:         open(c.Bus, "--bus-password-file", c.BusPassword, nil),
		smtp:        open(c.SMTP, "--smtp-password-file", c.SMTPPasswordFile, nil),
		oidc:        open(c.OIDC.Issuer, "--oidc-client-secret-file", c.OIDC.SecretFile, nil),
		backup:      open(c.Backup.URL, "--backup-credentials-file", c.Backup.CredentialsFile, checkS3Credentials),
		auditBucket: open(c.Audit.URL, "--audit-credentials-file", c.Audit.CredentialsFile, checkS3Credentials),
		auditToken:  open(c.Audit.URL, "--audit-token-file", c.Audit.TokenFile, nil),
	}

	return files, errors.Join(errs...)
}

func checkS3Credentials(text string) error {
	_, err := backup.ParseCredentials(text)
	return err
}

// watchHangups handles SIGHUP until stop is called. For each signal, it sets the log level to the value that configured
// returns, and then notifies the hangups channel, so that the server can reload its secret files. Notifications are
// coalesced if nobody is receiving.
func watchHangups(logs *nodeLog, configured func() (string, error)) (hangups <-chan struct{}, stop func()) {
	signals := make(chan os.Signal, 1)
	notifications := make(chan struct{}, 1)
	done := make(chan struct{})
	signal.Notify(signals, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range signals {
			if err := reloadLogLevel(logs, configured); err != nil {
				logs.log.Error("SIGHUP: the configuration is invalid; the log level stays as it is", "error", err)
			}

			sleep.Wake(notifications)
		}
	}()

	return notifications, func() {
		signal.Stop(signals)
		close(signals)
		<-done
	}
}

func reloadLogLevel(logs *nodeLog, configured func() (string, error)) error {
	level, err := configured()
	if err != nil {
		return err
	}

	return logs.configure(level)
}

// reloadFiles reads the secret files at each SIGHUP, until the server stops.
func (m *server) reloadFiles() {
	for {
		select {
		case <-m.cfg.hangups:
		case <-m.run.Done():
			return
		}

		s := m.cfg.secrets
		for _, f := range []*secretFile{s.bus, s.smtp, s.oidc, s.backup, s.auditBucket, s.auditToken} {
			f.reload()
		}

		m.pair.reload()
		if m.cfg.usesJoinSecret() { // no previous secret is kept: deleting the file is the way to admit no node
			if _, err := m.cfg.readTokenFile(); err != nil {
				m.log.Warn("no node can join by the secret", "flag", "--token-file", "error", err)
			}
		}

		m.log.Warn("SIGHUP: read the log level and the secret files again; other settings need a restart")
	}
}
