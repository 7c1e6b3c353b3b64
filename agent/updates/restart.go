package updates

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// RestartStale restarts the services that still run deleted code, unless they are excluded or a restart would do harm.
// It returns the services that it has restarted, and the stale ones that it has skipped.
func (m *Machine) RestartStale(ctx context.Context, args patch.Restart) (restarted, skipped []string, err error) {
	defer m.rescan()
	root := os.DirFS("/")
	stale := staleServices(root)
	if len(args.Packages) > 0 {
		if stale, err = m.StaleUnits(ctx, args.Packages); err != nil {
			return nil, nil, err
		}
	}

	restartable, skipped, err := splitRestartable(ctx, m.sys, root, stale)
	for _, name := range restartable {
		if args.Excludes(name) {
			skipped = append(skipped, name)
			continue
		}

		if _, failed := pkgmgr.Query(ctx, m.sys, "systemctl", "try-restart", "--", name); failed != nil {
			err = errors.Join(err, fmt.Errorf("restart %s: %w", name, failed))
			continue
		}

		restarted = append(restarted, name)
	}

	return restarted, skipped, err
}

// sparedNames matches the services whose restart ends more than the service: the sessions of users, or the containers
// and virtual machines that it runs.
var sparedNames = pattern.Lazy(`^(dbus|dbus-broker|systemd-logind|(serial-|console-|container-)?getty|` +
	`gdm3?|sddm|lightdm|docker|containerd|podman|crio|cri-docker|kubelet|k3s(-\w+)?|rke2-\w+|lxc|lxcfs|lxd|incus|` +
	`libvirtd|virt\w+d|systemd-nspawn|snap\.(docker|lxd|microk8s)\..*)(@.*)?\.service$`)

// splitRestartable divides stale services into the ones that patching may restart, and the ones that it spares. root is
// the root directory.
func splitRestartable(
	ctx context.Context, r apt.Runner, root fs.FS, stale []string,
) (restartable, spared []string, err error) {
	units, err := health.ShowUnits(ctx, r, stale)
	if err != nil || len(units) == 0 {
		return nil, nil, err
	}

	agent := unitOf(root, "proc/self")
	excluded := append(needrestartExclusions(root), sparedNames())
	for _, u := range units {
		isExcluded := slices.ContainsFunc(excluded, func(pattern *regexp.Regexp) bool { return pattern.MatchString(u.Name) })

		// A restart would kill the work of a job, such as a backup or cloud-init, and run it a second time.
		if u.IsJob() || u.RefusesRestart || isExcluded || u.Name == agent {
			spared = append(spared, u.Name)
		} else {
			restartable = append(restartable, u.Name)
		}
	}

	return restartable, spared, nil
}

// needrestartExclusions returns the patterns of the services that the machine's owner has excluded in the configuration
// of needrestart.
func needrestartExclusions(root fs.FS) (patterns []*regexp.Regexp) {
	files, _ := fs.Glob(root, "etc/needrestart/conf.d/*.conf") // the pattern is valid
	isExcluded := map[string]bool{}
	for _, name := range append([]string{"etc/needrestart/needrestart.conf"}, files...) {
		maps.Copy(isExcluded, parseNeedrestart(readText(root, name)))
	}

	for text, excluded := range isExcluded {
		if excluded {
			patterns = append(patterns, compilePerl(text))
		}
	}

	return patterns
}

var (
	perlComment = pattern.Lazy(`(?m)(^|\s)#.*$`)
	// needrestartSetting matches a statement about services, and captures the setting and the rest of the statement.
	needrestartSetting = pattern.Lazy(`(override_rc|blacklist_rc)['"]?\s*\}([^;]*)`)
	// needrestartEntry matches a quoted pattern, with one level of parentheses inside it, and the value that it may have.
	needrestartEntry = pattern.Lazy(`(?:\bq[rq]?\s*(?:\(((?:[^()]|\([^()]*\))+)\)|\{([^{}]+)\}|/([^/]+)/)|` +
		`'([^']+)'|"([^"]+)")(?:\s*\}?\s*=>?\s*(\d))?`)
)

// parseNeedrestart returns the patterns in a configuration file of needrestart, and whether each excludes its services.
// The file is a Perl program, of which only the usual assignments are understood.
func parseNeedrestart(text string) map[string]bool {
	isExcluded := map[string]bool{}
	for _, setting := range needrestartSetting().FindAllStringSubmatch(perlComment().ReplaceAllString(text, ""), -1) {
		for _, entry := range needrestartEntry().FindAllStringSubmatch(setting[2], -1) {
			isExcluded[strings.Join(entry[1:6], "")] = setting[1] == "blacklist_rc" || entry[6] != "1"
		}
	}

	return isExcluded
}

// compilePerl compiles a regular expression of Perl. If it has syntax that Go lacks, only the part before that is used,
// which excludes more services instead of fewer.
func compilePerl(text string) *regexp.Regexp {
	const maxLength = 1000
	for end := min(len(text), maxLength); end > 0; end-- {
		if pattern, err := regexp.Compile(text[:end]); err == nil {
			return pattern
		}
	}

	return regexp.MustCompile("")
}
