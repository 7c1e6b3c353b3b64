package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// Paths below the root of each host.
const (
	configPath  = "/etc/shop.conf"
	testPath    = "/bin/smoke-test"
	testLogPath = "/tested" // has a line with the release for each run of the smoke test
	holdPath    = "/hold"   // keeps the smoke test running for as long as it exists
)

const siteFile = `site: shop
environments:
  Prod: {waves: {batch: 1}}   # change one host at a time
roles:
  web: {hosts: tier=web, applications: [shop], settings: {release: v1.0}}
applications:
  shop:
    files: [{path: /etc/shop.conf, content: "release=${release}\n", notify: run smoke-test}]
    commands: [{name: smoke-test, run: bin/smoke-test}]
`

// smokeTest stands in for the health check of a service, which would need systemd. It runs in the host's root.
const smokeTest = `#!/bin/sh
. ./etc/shop.conf
echo "$release" >> tested
while [ -e hold ]; do sleep 0.1; done
if [ "$release" = v2.0 ]; then
	echo "$release cannot reach its database"
	exit 1
fi
`

const (
	applySite       = "muster apply site --yes"
	exitHostsFailed = 3
)

func (d *demo) steps() []step {
	return []step{
		{"Start three nodes and three agents", d.start,
			"web1, web2 and web3 have enrolled. Each manages a scratch directory."},
		{"Apply a site (this demo hides the plans that Muster prints)", d.install,
			"On disk: all three hosts have v1.0."},
		{"A bad release stops at the canary", d.releaseBadVersion,
			"On disk: only web1 received v2.0. web2 and web3 still have v1.0."},
		{"Fix the release with one more apply", d.releaseFix,
			"On disk: all three hosts have v2.1."},
		{"Someone edits a server by hand, and Muster notices", d.repairDrift,
			"On disk: the edit is gone."},
		{"Kill the cluster's leader during a rollout", d.killLeader,
			"On disk: all three hosts have v3.0, and each ran its smoke test exactly once."},
	}
}

func (d *demo) start(ctx context.Context) (err error) {
	d.site, err = site.Start(ctx, site.Config{Bin: d.bin, Dir: d.dir, Nodes: 3, Detach: true})
	if err != nil {
		return err
	}

	if err := d.writeLogin(); err != nil {
		return err
	}

	for _, line := range []string{
		"muster org create " + d.site.Org,
		"muster env create Prod",
		"muster token create --env Prod --label tier=web --uses 3 --token-only > token",
	} {
		if _, err := d.shell(ctx, line, 0); err != nil {
			return err
		}
	}

	for _, name := range []string{"web1", "web2", "web3"} {
		root := filepath.Join(d.dir, name, "root")
		if err := writeFile(root+testPath, smokeTest, 0o700); err != nil {
			return err
		}

		config := site.AgentConfig{Host: name, TokenFile: filepath.Join(d.dir, "token"), Root: root}
		if _, err := d.site.StartAgent(config); err != nil {
			return err
		}
	}

	return d.waitForHosts(ctx, "in-sync", "in-sync", "in-sync")
}

func (d *demo) install(ctx context.Context) error {
	if err := writeFile(filepath.Join(d.dir, "site", "muster.yaml"), siteFile, 0o600); err != nil {
		return err
	}

	if err := d.show(ctx, "cat site/muster.yaml", 0, allLines); err != nil {
		return err
	}

	return d.applyAndCheck(ctx, "v1.0")
}

func (d *demo) releaseBadVersion(ctx context.Context) error {
	if err := d.editRelease(ctx, "v1.0", "v2.0"); err != nil {
		return err
	}

	if err := d.show(ctx, applySite+" --canary web1", exitHostsFailed, rolloutLines); err != nil {
		return err
	}

	return d.checkReleases("v2.0", "v1.0", "v1.0")
}

func (d *demo) releaseFix(ctx context.Context) error {
	if err := d.editRelease(ctx, "v2.0", "v2.1"); err != nil {
		return err
	}

	if err := d.applyAndCheck(ctx, "v2.1"); err != nil {
		return err
	}

	// The other hosts must have skipped the bad release on their way to the fix.
	return d.checkTestRuns("v2.0", 1, 0, 0)
}

func (d *demo) repairDrift(ctx context.Context) error {
	if err := d.show(ctx, "echo debug=true >> web2/root"+configPath, 0, allLines); err != nil {
		return err
	}

	if err := d.waitForHosts(ctx, "in-sync", "drifted", "in-sync"); err != nil {
		return err
	}

	if err := d.show(ctx, "muster drift list web2 --diff", 0, diffLines); err != nil {
		return err
	}

	return d.applyAndCheck(ctx, "v2.1")
}

// killLeader applies a release, and kills the leader while the second host runs its smoke test. The leader is
// normally the first node, so the command loses its own connection too.
func (d *demo) killLeader(ctx context.Context) error {
	if err := d.editRelease(ctx, "v2.1", "v3.0"); err != nil {
		return err
	}

	// Without the hold, the rollout could finish before the leader dies.
	hold := d.site.Agents[1].Root + holdPath
	if err := writeFile(hold, "", 0o600); err != nil {
		return err
	}

	d.print(cyan, "$ "+applySite+" &")
	var output string
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		output, err = d.shell(ctx, applySite, 0)
		return err
	})
	group.Go(func() error {
		err := d.killLeaderHalfway(ctx)
		return errors.Join(err, os.Remove(hold))
	})
	if err := group.Wait(); err != nil {
		return err
	}

	d.printExcerpt(output, rolloutLines)
	if err := d.checkReleases("v3.0", "v3.0", "v3.0"); err != nil {
		return err
	}

	return d.checkTestRuns("v3.0", 1, 1, 1)
}

func (d *demo) killLeaderHalfway(ctx context.Context) error {
	err := poll.Wait(ctx, "the rollout to reach web2", d.waitTimeout, func(context.Context) (bool, error) {
		err := d.checkReleases("v3.0", "v3.0", "v2.1")
		return err == nil, err
	})
	if err != nil {
		return err
	}

	i, err := d.site.Leader(ctx)
	if err != nil {
		return err
	}

	leader := d.site.Nodes[i]
	d.print(cyan, fmt.Sprintf("$ kill -9 %d   # the leader %s, while web2 is changing", leader.Pid(), leader.Name))
	leader.Kill()
	return nil
}

func (d *demo) editRelease(ctx context.Context, from, to string) error {
	return d.show(ctx, "sed -i s/"+from+"/"+to+"/ site/muster.yaml", 0, allLines)
}

// applyAndCheck applies the site, and checks that all hosts have a release and are in sync.
func (d *demo) applyAndCheck(ctx context.Context, release string) error {
	if err := d.show(ctx, applySite, 0, rolloutLines); err != nil {
		return err
	}

	if err := d.checkReleases(release, release, release); err != nil {
		return err
	}

	return d.waitForHosts(ctx, "in-sync", "in-sync", "in-sync")
}

// waitForHosts waits until Muster lists each host with its status. It fails immediately if an agent has exited.
func (d *demo) waitForHosts(ctx context.Context, statuses ...string) error {
	return poll.Wait(ctx, "the status of the hosts", d.waitTimeout, func(ctx context.Context) (bool, error) {
		list, err := d.shell(ctx, "muster host list", 0)
		if err != nil {
			return false, err
		}

		for i, a := range d.site.Agents {
			if !a.Running() {
				return false, poll.Permanent(fmt.Errorf("the agent of %s exited:\n%s", a.Host, a.Tail()))
			}

			if !regexp.MustCompile(a.Host + " .* " + statuses[i]).MatchString(list) {
				return false, fmt.Errorf("%s is not %s:\n%s", a.Host, statuses[i], list)
			}
		}

		return true, nil
	})
}

// checkReleases checks that the file on each host has exactly its release.
func (d *demo) checkReleases(releases ...string) error {
	for i, a := range d.site.Agents {
		content, err := os.ReadFile(a.Root + configPath)
		if err != nil {
			return err
		}

		if want := "release=" + releases[i] + "\n"; string(content) != want {
			return fmt.Errorf("%s on %s is %q, expected %q", configPath, a.Host, content, want)
		}
	}

	return nil
}

// checkTestRuns checks how often each host has run the smoke test for a release.
func (d *demo) checkTestRuns(release string, counts ...int) error {
	for i, a := range d.site.Agents {
		log, err := os.ReadFile(a.Root + testLogPath)
		if err != nil {
			return err
		}

		if n := strings.Count(string(log), release); n != counts[i] {
			return fmt.Errorf("%s has tested %s %d times, expected %d", a.Host, release, n, counts[i])
		}
	}

	return nil
}

// writeFile writes a file, and creates its directory.
func writeFile(path, content string, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	return os.WriteFile(path, []byte(content), mode)
}
