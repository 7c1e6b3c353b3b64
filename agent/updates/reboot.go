package updates

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
)

const (
	// bootTimeout bounds the wait for the end of a boot, which one hanging unit delays for ever.
	bootTimeout = 3 * time.Minute
	bootPoll    = 300 * time.Millisecond
)

func hasSystemd() bool { return exists(os.DirFS("/"), "run/systemd/system") }

// Reboot asks the init system for an orderly reboot, once no package manager runs.
func (m *Machine) Reboot(ctx context.Context) error {
	if err := pkgmgr.Wait(ctx, m.sys, m.packages.Provider(ctx).Name, refreshTimeout); err != nil {
		return err
	}

	argv := []string{"reboot"}
	if hasSystemd() {
		argv = []string{"systemctl", "reboot"}
	}

	_, err := pkgmgr.Query(ctx, m.sys, argv...)
	return err
}

// WaitForBoot waits until systemd has started all units, for a limited time.
func (m *Machine) WaitForBoot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()
	for hasSystemd() && ctx.Err() == nil {
		r, err := m.sys.Run(ctx, sys.Command{Argv: []string{"systemctl", "is-system-running"}})
		if state := strings.TrimSpace(r.Stdout); err != nil || (state != "initializing" && state != "starting") {
			return
		}

		select {
		case <-ctx.Done():
		case <-time.After(bootPoll):
		}
	}
}
