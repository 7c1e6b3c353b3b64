package updates

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// bootTimeout bounds the wait for the end of a boot, which one hanging unit delays for ever.
	bootTimeout = 3 * time.Minute
	bootPoll    = 300 * time.Millisecond
)

func hasSystemd() bool { return exists(os.DirFS("/"), "run/systemd/system") }

// Reboot asks the init system for an orderly reboot, once no package manager runs. It refuses while a package is only
// partly installed, because that may be the kernel or the boot loader, and while a program inhibits shutdowns.
func (m *Machine) Reboot(ctx context.Context) error {
	if err := pkgmgr.Wait(ctx, m.sys, m.packages.Provider(ctx).Name, refreshTimeout); err != nil {
		return err
	}

	if err := m.packages.CheckFinished(ctx); err != nil {
		return fmt.Errorf("%w: patch the host to complete them", err)
	}

	// Older versions of systemd let root ignore inhibitors, and newer ones only say "Access denied".
	if blockers := m.shutdownBlockers(ctx); len(blockers) > 0 {
		return fmt.Errorf("its shutdown is inhibited by %s: try again when that has ended", strings.Join(blockers, " and "))
	}

	argv := []string{"reboot"}
	if hasSystemd() {
		argv = []string{"systemctl", "reboot"}
	}

	_, err := pkgmgr.Query(ctx, m.sys, argv...)
	return err
}

// shutdownBlockers describes the programs that block a shutdown. A machine without logind has none.
func (m *Machine) shutdownBlockers(ctx context.Context) []string {
	if !hasSystemd() {
		return nil
	}

	r, _ := pkgmgr.Query(ctx, m.sys, "busctl", "call", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.login1.Manager", "ListInhibitors")
	return parseBlockers(r.Stdout)
}

// inhibitor matches what, who, why, mode, user and process in the response to ListInhibitors.
var inhibitor = pattern.Lazy(`"([a-z:-]+)" "((?:[^"\\]|\\.)*)" "((?:[^"\\]|\\.)*)" "([a-z-]+)" \d+ (\d+)`)

func parseBlockers(text string) (blockers []string) {
	const maxBlockers = 5
	for _, m := range inhibitor().FindAllStringSubmatch(text, -1) {
		if !strings.Contains(m[1], "shutdown") || m[4] != "block" || len(blockers) == maxBlockers {
			continue
		}

		// By default, "who" is a whole command line, whose arguments may have a password.
		program, _, _ := strings.Cut(m[2], " ")
		blockers = append(blockers, fmt.Sprintf("%.80s (process %s: %.200s)", program, m[5], m[3]))
	}

	return blockers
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

		sleep.For(ctx, bootPoll)
	}
}
