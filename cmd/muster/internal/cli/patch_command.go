package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/slicesx"
)

const patchHelp = `Install operating system updates on hosts with apt, dnf or zypper.

The hosts first refresh their package index, even with --dry-run. The plan then pins each version, so
the last wave gets the same versions as the first. Nothing is downgraded, and a package is removed
only if its successor replaces it. Packages that are held, kept back, phased or pinned by an
application are skipped, and the result names them. Partly installed packages are completed.

A host fails if a service that ran before doesn't run afterward, and it fails again in each later
patch until you repair that service. If a host reboots, the next wave waits until it is back. A
host is not rebooted while a package is partly installed.

With --cve, only the packages that have that vulnerability are upgraded, and --restart restarts only
the services that run their old code. The command then names each host that is still affected or
can't be judged, and fails if there is one.

To list the versions before and after, run muster rollout hosts -o csv.

To patch on a schedule, such as once a month, see muster workflow create --help.`

// refreshWait is how long a command waits for hosts to refresh their package index.
const refreshWait = 5 * time.Minute

func patchCommand() command {
	onePackage := packageVariant("host.applications.packages.update", "patch HOST...",
		"update only this `PACKAGE` of the application in --app")
	onePackage.asks = true

	return command{
		use:     "patch HOST...",
		short:   "Install operating system updates on hosts",
		long:    patchHelp,
		route:   "hosts.patch",
		waits:   waitsForHost,
		asks:    true,
		timeout: 4 * time.Hour,
		example: `  muster patch web1 --dry-run
  muster patch -l env:Prod --security --reboot if-needed --canary web1 --batch 10%
  muster patch -l cve:CVE-2024-6387 --cve CVE-2024-6387 --restart`,
		flags: func(f *pflag.FlagSet) {
			f.Bool("security", false, "install only security updates")
			f.String("cve", "", "install only the fix for the CVE or advisory with this `ID`")
			f.String("reboot", "never", "`WHEN` to reboot: never, if-needed or always")
			f.Bool("restart", false, "restart the services that still run old versions of updated programs or libraries")
			f.String("except", "", "with --restart, don't restart these `SERVICES`, such as mysql,php*")
			rebootTimeoutFlag(f)
		},
		request: func(s *session, op *client.Op) error {
			a := model.HostAction{Action: "patch"}
			readPatchArguments(s, &a)
			op.Body = a
			return s.preparePatch(op.Params["org"],
				model.Term("env", op.Params["env"])+" "+model.Term("name", op.Params["host"]), nil)
		},
		variants: []command{
			onePackage,
		},
	}
}

func rebootTimeoutFlag(f *pflag.FlagSet) {
	f.Duration("reboot-timeout", patch.DefaultTimeout,
		"fail a host if it is not back within this `DURATION` after a reboot")
}

func readPatchArguments(s *session, a *model.HostAction) {
	if s.cmd.Flags().Changed("reboot-timeout") {
		a.For = s.text("reboot-timeout")
	}

	if a.Action == "patch" {
		a.Security = s.on("security")
		a.CVE = s.text("cve")
		a.Reboot = s.text("reboot")
		a.Restart = s.on("restart")
		a.Except = s.text("except")
	}
}

// preparePatch has the hosts that match the selector query refresh what the plan of a patch depends on. hosts are the
// matching hosts, or nil for a single host.
func (s *session) preparePatch(org, selector string, hosts []model.HostSummary) error {
	if err := s.refreshUpdates(org, selector); err != nil {
		return err
	}

	return prepareCVEPatch(s, org, selector, hosts)
}

// refreshUpdates asks the hosts that match the selector query to refresh their package index. Hosts that don't respond
// are named in a note, but don't cause an error.
func (s *session) refreshUpdates(org, selector string) (err error) {
	s.unrefreshed, err = refreshDocument(s, org, selector, model.DocumentUpdates, "the package index")
	if len(s.unrefreshed) > 0 {
		s.note("these hosts are offline or slow, so the plan uses the updates that they last reported: %s",
			someHosts(s.unrefreshed))
	}

	return err
}

// refreshDocument runs an inventory command on the hosts that match the selector query, and waits for the connected
// ones for up to refreshWait. It returns the hosts that have not responded. what describes the document.
func refreshDocument(s *session, org, selector, command, what string) (stale []string, err error) {
	// Use a client without --dry-run and --plan, because even a dry run needs a real refresh.
	cl := s.cl.Direct()
	run, err := cl.CreateRun(s.ctx, org, spec.RunRequest{Command: command, Q: selector})
	if code := model.CodeOf(err); code == model.Invalid || code == model.Forbidden || code == model.NotFound {
		return nil, nil // the caller's next request fails too, with a clearer error
	} else if err != nil {
		return nil, fmt.Errorf("refresh %s: %w", what, err)
	}

	ctx, cancel := context.WithTimeout(s.ctx, refreshWait)
	defer cancel()

	status := s.statusLine()
	var last spec.RunProgress
	err = cl.FollowRun(ctx, org, run.ID, false, func(p spec.RunProgress) (bool, error) {
		last = p
		status.set(fmt.Sprintf("refreshing %s: %d of %d hosts", what, p.Answered, p.Hosts))

		// Keep following while a connected host has yet to respond.
		return p.State == model.RunOpen && p.Answered+p.Offline < p.Hosts, nil
	})

	status.clear()
	if err != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("refresh %s: %w", what, err)
	}

	for _, h := range last.Waiting {
		stale = append(stale, h.Environment+"/"+h.Host)
	}

	return stale, nil
}

// unrefreshedError returns an error if a patch has skipped hosts only because of the updates that they reported
// earlier. hosts are the hosts of its rollout.
func (s *session) unrefreshedError(hosts []model.RolloutHost) error {
	skipped := slices.DeleteFunc(slices.Clone(s.unrefreshed), func(name string) bool {
		return slices.ContainsFunc(hosts, func(h model.RolloutHost) bool {
			return fullHostName(h) == name && h.State != model.RolloutSkipped
		})
	})
	if len(skipped) == 0 {
		return nil
	}

	return failedf("skipped %s without a current list of updates: patch again when the agent responds", someHosts(skipped))
}

// listUpdates prints the pending updates, and names the hosts whose list may be incomplete.
func listUpdates(s *session, op client.Op) error {
	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "PACKAGE", "package", "VERSION", "version",
		"OFFERED", "offered", "SECURITY", "security", "HELD", "held",
		"UNFINISHED", "unfinished", "SUCCESSOR", "successor")
	if err := (command{list: true, columns: cols}).print(s, op); err != nil {
		return err
	}

	unknown, err := s.selectedHosts(bothSelectors(op.Query.Get("q"), "updates:unknown"))
	names := slicesx.Map(unknown.Items, func(h model.HostSummary) string { return h.Environment + "/" + h.Name })

	if len(names) > 0 {
		s.note("the updates or security updates of these hosts are unknown: %s; to refresh them or see why, run "+
			"muster inventory run updates -l updates:unknown", someHosts(names))
	}

	return err
}

// withPatching extends the list of a rollout's hosts with columns for package versions, reboots and health checks, if
// any host has them. CSV gets all versions of a host in one cell, and a table gets the number of upgraded packages.
func (s *session) withPatching(
	items []json.RawMessage, cols []output.Column,
) ([]json.RawMessage, []output.Column, error) {
	flat := make([]json.RawMessage, len(items))
	patched := false
	checked := false
	for i, item := range items {
		var h struct {
			model.RolloutHost
			Before, After string
			Upgraded      int
		}

		if err := json.Unmarshal(item, &h.RolloutHost); err != nil {
			return nil, nil, fmt.Errorf("read a host of the rollout: %w", err)
		}

		h.Before, h.After, h.Upgraded = packageVersions(&h.RolloutHost)
		flat[i] = model.ToJSON(h)
		patched = patched || h.Reboot != "" || h.After != ""
		checked = checked || h.Check != ""
	}

	switch {
	case patched && s.out.Format == "csv":
		items = flat
		cols = append(cols, output.Columns("BEFORE", "Before", "AFTER", "After", "REBOOT", "reboot")...)
	case patched && s.out.IsTabular():
		items = flat
		cols = append(cols, output.Columns("UPGRADED", "Upgraded", "REBOOT", "reboot")...)
	}

	if checked {
		cols = append(cols, output.Columns("CHECK", "check")...)
	}

	return items, cols, nil
}

// packageVersions returns a host's packages before and after patching, as NAME=VERSION separated by spaces, and the
// number of packages that were upgraded completely.
func packageVersions(h *model.RolloutHost) (before, after string, upgraded int) {
	var oldVersions, newVersions []string
	for _, p := range h.Packages {
		newVersions = append(newVersions, cmp.Or(p.Successor, p.Name)+"="+p.After)
		if p.Before != "" {
			oldVersions = append(oldVersions, p.Name+"="+p.Before)
		}

		if p.IsInstalled() {
			upgraded++
		}
	}

	return strings.Join(oldVersions, " "), strings.Join(newVersions, " "), upgraded
}
