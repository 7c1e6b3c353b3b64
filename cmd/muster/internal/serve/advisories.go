package serve

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/vuln"
)

// advisoriesCheck is how often the leader looks for advisories that are due.
const advisoriesCheck = time.Minute

// defineAdvisories registers the setting for the daily download of advisories.
func (c *config) defineAdvisories(s *settings) {
	s.StringVar(&c.AdvisoriesURL, "advisories-url", "", "`URL` from which the leader downloads security advisories "+
		"every day, such as "+vuln.DefaultURL+" (default: none, use muster vuln update)")
	s.check(func() error {
		if _, err := vuln.ParseURL(c.AdvisoriesURL); err != nil && c.AdvisoriesURL != "" {
			return fmt.Errorf("--advisories-url: %w", err)
		}

		return nil
	})
}

// updateAdvisories is the leader's duty that downloads advisories from --advisories-url, if that is set.
func (d *duties) updateAdvisories(ctx context.Context, lead *cluster.Lead) error {
	if d.cfg.AdvisoriesURL == "" {
		return nil
	}

	updater := advisory.Updater{Store: lead, Download: d.cfg.downloadAdvisories}
	for {
		view, err := lead.View(ctx)
		if err != nil {
			return err
		}

		updated, err := updater.Step(ctx, view)
		if len(updated) > 0 {
			d.log.Info("updated the security advisories", "releases", updated)
		}

		if err != nil && ctx.Err() == nil {
			d.log.Warn("some security advisories were not updated", "error", err)
		}

		if !sleep.For(ctx, advisoriesCheck) {
			return nil
		}
	}
}

// downloadAdvisories downloads a dump into the data directory, because the temporary directory is often in memory. It
// leaves at least half of the free space to the state.
func (c config) downloadAdvisories(ctx context.Context, releases []vuln.Release, etag string) ([]vuln.Snapshot, error) {
	mirror := vuln.Mirror{URL: c.AdvisoriesURL, Dir: c.Data}
	if free, _, err := storage.DiskSpace(c.Data); err == nil {
		mirror.MaxBytes = min(free/2+1, vuln.MaxDumpBytes)
	}

	return mirror.Download(ctx, releases, etag)
}
