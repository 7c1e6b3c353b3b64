package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/backup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// s3Config configures the leader's backups to S3.
type s3Config struct {
	URL, CredentialsFile, Region string
	Every                        time.Duration
	Keep                         int
}

const (
	uploadRetry   = time.Minute // after a failure, unless the interval is shorter
	uploadTimeout = 30 * time.Minute
)

// define registers the --backup-* settings and their validation in s.
func (c *s3Config) define(s *settings) {
	defaults := s3Config{Every: time.Hour, Keep: 168}
	s.StringVar(&c.URL, "backup-url", "", "S3 bucket to which the leader uploads encrypted backups, "+
		"the same on all nodes: https://HOST/BUCKET[/PREFIX] (default: none)")
	s.StringVar(&c.CredentialsFile, "backup-credentials-file", "",
		"`file` with aws_access_key_id and aws_secret_access_key for --backup-url, like ~/.aws/credentials")
	s.StringVar(&c.Region, "backup-region", "",
		"region of the --backup-url bucket (default: from its host name or the server)")

	// The three values after the name are the default, the minimum and the maximum. A maximum of 0 means no limit.
	s.duration(&c.Every, "backup-every", defaults.Every, time.Second, 0, "how often to upload a backup to S3")
	s.number(&c.Keep, "backup-keep", defaults.Keep, 0, 0, "how many backups to keep in S3; 0 keeps all")
	s.check(func() error {
		if c.URL == "" {
			// Other backup settings without a URL are probably a mistake that would leave the cluster without backups.
			if *c != defaults {
				return errors.New("--backup-credentials-file, --backup-region, --backup-every and --backup-keep need " +
					"--backup-url: without it nothing is uploaded")
			}

			return nil
		}

		if _, err := backup.ParseLocation(c.URL, "backup"); err != nil {
			return fmt.Errorf("--backup-url: %w", err)
		}

		if c.CredentialsFile == "" {
			return errors.New("--backup-url needs --backup-credentials-file")
		}

		return nil
	})
}

func (c s3Config) location() backup.Location {
	at, _ := backup.ParseLocation(c.URL, "backup") // define has checked it
	return at
}

// last returns the result of the last attempt. Attempts at another location do not count.
func (c s3Config) last(r state.Reader) model.BackupRow {
	url := c.location().String()
	if row, ok := state.Get[model.BackupRow](r, model.BackupKey); ok && row.URL == url {
		return *row
	}

	return model.BackupRow{URL: url}
}

func (c s3Config) status(r state.Reader) spec.Backup {
	last := c.last(r)
	b := spec.Backup{
		Target:       "s3",
		Location:     last.URL,
		EverySeconds: c.Every.Seconds(),
		File:         last.Object,
		Bytes:        last.Bytes,
		Error:        last.Error,
	}

	if !last.Time.IsZero() {
		b.Time = model.FormatTime(last.Time)
	}

	return b
}

// warnings returns the problem of the backups, if they have one.
func (c s3Config) warnings(r state.Reader, now time.Time) []string {
	if c.URL == "" {
		return nil
	}

	switch last := c.last(r); {
	case last.Failed:
		return []string{fmt.Sprintf("the backup to S3 failed at %s, and will be retried: %s",
			timeText(last.Tried), last.Error)}
	case last.Error != "":
		return []string{"old backups in S3 were not deleted: " + last.Error}
	case !last.Tried.IsZero() && now.Sub(last.Tried) > c.Every+uploadTimeout:
		return []string{fmt.Sprintf(
			"no backup to S3 was tried since %s: start the leader with the same --backup-url as this node",
			timeText(last.Tried))}
	}

	return nil
}

// exportDue reports whether the operator should export the active cluster key: it hasn't been exported, and either S3
// backups depend on it or it has replaced an earlier key.
func (c s3Config) exportDue(key cluster.KeyStatus) bool {
	return key.Active != "" && !key.Exported && (key.Replaced || c.URL != "")
}

// wait returns the time until the next attempt.
func (c s3Config) wait(last model.BackupRow, now time.Time) time.Duration {
	pause := c.Every
	if last.Failed {
		pause = min(pause, uploadRetry)
	}

	if last.Tried.After(now.Add(time.Minute)) { // the clock of an earlier leader was ahead
		return 0
	}

	return max(last.Tried.Add(pause).Sub(now), 0)
}

// uploadBackups is the leader's background task that uploads encrypted snapshots to S3 at the configured interval,
// until ctx ends. It records each attempt in the replicated state, so that a new leader continues the schedule and any
// node can report the result. It does nothing if no bucket is configured.
func (d *duties) uploadBackups(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
	if d.cfg.Backup.URL == "" {
		return nil
	}

	view, err := lead.View(ctx)
	if err != nil {
		return err
	}

	for last := d.cfg.Backup.last(view); ctx.Err() == nil; {
		if !sleep.For(ctx, d.cfg.Backup.wait(last, time.Now())) {
			return nil
		}

		last = d.backUp(ctx, n, last)

		// An error must not restart the duty, which would upload again at once.
		err := lead.Update(ctx, func(tx *state.Tx) error {
			row := last
			return state.Put(tx, &row)
		})
		if err != nil && ctx.Err() == nil {
			d.log.Error("the result of a backup to S3 was not recorded", "error", err)
		}
	}

	return nil
}

// backUp uploads a snapshot and deletes old backups. It returns last, the record of the previous attempt, updated with
// the result.
func (d *duties) backUp(ctx context.Context, n *cluster.Node, last model.BackupRow) model.BackupRow {
	stored, err := d.upload(ctx, n)
	last.Tried = time.Now()
	last.Failed = stored.Name == ""
	last.Error = ""
	if !last.Failed {
		last.Object = stored.Name
		last.Time = stored.Time
		last.Bytes = uint64(stored.Bytes)
		d.log.Info("uploaded a backup to S3", "object", stored.Name, "bytes", stored.Bytes)
	}

	if err != nil && ctx.Err() == nil {
		last.Error = model.CutText(err.Error(), 500)
		d.log.Error("a backup to S3 had an error", "uploaded", !last.Failed, "error", last.Error)
	}

	return last
}

// upload uploads a snapshot and then deletes old backups. If only the deletion fails, it returns both the new backup
// and the error.
func (d *duties) upload(ctx context.Context, n *cluster.Node) (backup.Object, error) {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()

	cfg := d.cfg.Backup
	credentials, credentialsErr := backup.ParseCredentials(d.cfg.secrets.backup.get())
	key, own, keyErr := n.BackupKeys()
	bucket, err := backup.Open(cfg.location(), cfg.Region, credentials)
	if err = errors.Join(credentialsErr, keyErr, err); err != nil {
		return backup.Object{}, err
	}

	defer bucket.Close()

	stored, err := bucket.Upload(ctx, n.ClusterID(), time.Now(), key, func(w io.Writer) error {
		_, err := n.SaveSnapshot(ctx, w)
		return err
	})
	if err != nil || cfg.Keep == 0 {
		return stored, err
	}

	return stored, bucket.DeleteOld(ctx, stored, cfg.Keep, own)
}
