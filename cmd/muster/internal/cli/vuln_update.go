package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/vuln"
)

const vulnUpdateHelp = `Download the security advisories for the releases that your hosts run, and store them in the
cluster. Only cluster administrators can do that. To have the cluster do it every day, set the
server option advisories-url.

The advisories come from the OSV database, for Debian, Ubuntu, AlmaLinux, Rocky Linux and Alpine.
A download can take 1 GB in the temporary directory, but only a small table is sent to the server.

If your network is isolated, use --save outside of it, and --from inside. The file keeps the time of
its download. --from also reads OSV's own all.zip, and treats the file's time as the download time.`

func vulnUpdateCommand() command {
	sourceFlags := func(f *pflag.FlagSet) {
		f.StringSlice("release", nil,
			"get advisories for this `RELEASE`, such as debian:12; can be repeated (default: the releases of your hosts)")
		f.String("from", "", "read the advisories from this `FILE` instead of downloading them")
		f.String("url", "", "download from this mirror `URL` (default: $"+advisoriesURLVariable+", or OSV)")
	}

	return command{
		use:   "update",
		short: "Download the security advisories of your hosts' distributions",
		long:  vulnUpdateHelp,
		route: "advisories.update",
		run:   updateAdvisories,
		example: "  muster vuln update\n  muster vuln update --save advisories.zip --release debian:12\n" +
			"  muster vuln update --from advisories.zip",
		flags: func(f *pflag.FlagSet) {
			sourceFlags(f)
			f.Bool("force", false, "accept advisories that are older than the stored ones, or have lost a fifth of their rows")
		},
		variants: []command{{
			when:   "save",
			access: offline,
			run:    saveAdvisories,
			flags: func(f *pflag.FlagSet) {
				sourceFlags(f)
				f.String("save", "", "write the advisories to this `FILE` instead of sending them to a server")
			},
		}},
	}
}

const advisoriesURLVariable = "MUSTER_ADVISORIES_URL"

// namedReleases validates the flags that say where advisories come from, and returns the releases in --release.
func namedReleases(s *session) (releases []vuln.Release, err error) {
	if s.text("from") != "" && s.text("url") != "" {
		return nil, usagef("specify --from or --url, but not both")
	}

	s.text("release") // marks the flag as used
	names, _ := s.cmd.Flags().GetStringSlice("release")
	for _, name := range names {
		release, err := vuln.ParseRelease(name)
		if err != nil {
			return nil, usagef("--release: %v", err)
		}

		releases = append(releases, release)
	}

	slices.Sort(releases)
	return slices.Compact(releases), nil
}

// fetchAdvisories reads the advisories for some releases from --from, or downloads them. If one of several downloads
// fails, it returns the others along with the error.
func fetchAdvisories(s *session, releases []vuln.Release) (snapshots []vuln.Snapshot, err error) {
	if path := s.text("from"); path != "" {
		return vuln.ReadFile(s.ctx, path, releases)
	}

	status := s.statusLine()
	defer status.clear()

	mirror := vuln.Mirror{URL: cmp.Or(s.text("url"), s.env(advisoriesURLVariable), vuln.DefaultURL)}
	for _, group := range vuln.ByDump(releases) {
		status.set(fmt.Sprintf("downloading the advisories for %s", group[0]))
		downloaded, failure := mirror.Download(s.ctx, group, "")
		snapshots = append(snapshots, downloaded...)
		err = errors.Join(err, failure)
	}

	return snapshots, err
}

// fetchNamedAdvisories is like fetchAdvisories, but fails unless it finds all releases, or any if there are none.
func fetchNamedAdvisories(s *session, releases []vuln.Release) ([]vuln.Snapshot, error) {
	snapshots, err := fetchAdvisories(s, releases)
	switch missing := vuln.Missing(releases, snapshots); {
	case err != nil:
		return nil, err
	case len(missing) > 0:
		return nil, fmt.Errorf("found no advisories for %s: check the release and the source of the advisories", missing[0])
	case len(snapshots) == 0:
		return nil, fmt.Errorf("%s has no advisories for a supported release", s.text("from"))
	}

	return snapshots, nil
}

func saveAdvisories(s *session) error {
	releases, err := namedReleases(s)
	if err != nil {
		return err
	}

	if len(releases) == 0 && s.text("from") == "" {
		return usagef("--save works without a server, so specify the releases, as in --release debian:12")
	}

	snapshots, err := fetchNamedAdvisories(s, releases)
	if err != nil {
		return err
	}

	warnOfOldRecords(s, snapshots)
	if err := s.writeOutput(s.text("save"), func(f *os.File) error { return vuln.WriteBundle(f, snapshots) }); err != nil {
		return err
	}

	var tables []spec.AdvisoryTable
	for _, snapshot := range snapshots {
		tables = append(tables,
			spec.AdvisoryTable{Release: string(snapshot.Release), Rows: snapshot.Rows, Downloaded: snapshot.Downloaded})
	}

	return printStructs(s, tables, output.Columns("RELEASE", "release", "ROWS", "rows", "DOWNLOADED", "downloaded"))
}

func updateAdvisories(s *session) error {
	named, err := namedReleases(s)
	if err != nil {
		return err
	}

	// This also refuses other users before they have waited for a download.
	known, err := s.cl.Direct().ListAdvisories(s.ctx)
	if err != nil {
		return err
	}

	needed := slicesx.Map(known, func(table spec.AdvisoryTable) vuln.Release { return vuln.Release(table.Release) })

	var snapshots []vuln.Snapshot
	switch isFile := s.text("from") != ""; {
	case len(named) > 0:
		snapshots, err = fetchNamedAdvisories(s, named)
	case isFile:
		snapshots, err = readAdvisoriesFor(s, needed)
	case len(needed) == 0:
		return usagef("no host runs a supported release yet: specify one, as in --release debian:12")
	default:
		snapshots, err = fetchAdvisories(s, needed)
	}

	if len(snapshots) == 0 && err != nil {
		return err
	} else if len(snapshots) == 0 {
		return fmt.Errorf("found no advisories for %s: check the source of the advisories", needed[0])
	}

	warnOfOldRecords(s, snapshots)
	if err := uploadAdvisories(s, snapshots); err != nil {
		return err
	}

	for _, table := range known {
		if table.Rows == 0 && len(vuln.Missing([]vuln.Release{vuln.Release(table.Release)}, snapshots)) > 0 {
			s.warn("there are no advisories for %s, so %s can't be judged", table.Release, hostCount(table.Hosts))
		}
	}

	return err // of a download that has failed
}

// readAdvisoriesFor reads the needed releases from --from. If the file has none of them, it reads all releases.
func readAdvisoriesFor(s *session, needed []vuln.Release) ([]vuln.Snapshot, error) {
	if len(needed) > 0 && !vuln.IsBundle(s.text("from")) {
		if snapshots, err := fetchAdvisories(s, needed); err != nil || len(snapshots) > 0 {
			return snapshots, err
		}
	}

	return fetchNamedAdvisories(s, nil)
}

// warnOfOldRecords warns of a download whose content is much older than the download itself, as from a stale mirror.
func warnOfOldRecords(s *session, snapshots []vuln.Snapshot) {
	for _, snapshot := range snapshots {
		if !snapshot.Modified.IsZero() && snapshot.Downloaded.Sub(snapshot.Modified) > vuln.MaxAge {
			s.warn("the newest advisory in the download for %s is from %s, so the download may be outdated",
				snapshot.Release, snapshot.Modified.Format(time.DateOnly))
		}
	}
}

func uploadAdvisories(s *session, snapshots []vuln.Snapshot) error {
	var bundle bytes.Buffer
	if err := vuln.WriteBundle(&bundle, snapshots); err != nil {
		return err
	}

	var options []client.Option
	if s.on("force") {
		options = append(options, client.WithForce(true))
	}

	tables, err := s.cl.UpdateAdvisories(s.ctx, bundle.Bytes(), options...)
	if err != nil {
		return err
	}

	return printStructs(s, tables,
		output.Columns("RELEASE", "release", "HOSTS", "hosts", "ROWS", "rows", "DOWNLOADED", "downloaded",
			"CHANGED", "changed"))
}
