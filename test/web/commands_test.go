//go:build lab

package web

import (
	"os"
	"testing"
)

func TestCommandShowsLiveLinesAndGroupsEqualResults(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Commands")
	var roots []string
	for _, host := range []string{"web1", "web2", "db1"} {
		roots = append(roots, startAgent(s, host, ""))
	}

	p := s.Open("{O}/hosts")
	p.Click("css:th input")
	p.Click("Run command")
	p.Fill("Command",
		`echo "<b>began-$((6*7))"; until test -e result; do sleep 0.1; done; cat result; grep -q fine result`)
	p.See("Plan: 3 hosts")
	p.Axe()
	p.Screenshot("command-dialog")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("web1: <b>began-42", "db1: <b>began-42", "Running on 3 hosts")
	p.Screenshot("command-live")
	for i, result := range []string{"all fine\n", "all fine\n", "disk full\n"} {
		must(t, os.WriteFile(roots[i]+"/new", []byte(result), 0o644))
		must(t, os.Rename(roots[i]+"/new", roots[i]+"/result"))
	}

	p.See("Failed on 1 host db1 exit status 1 <b>began-42 disk full", "Succeeded on 2 hosts web1, web2", "all fine")
	p.Axe()
	p.Screenshot("command")
	checkReflow(p)

	deployer := s.NewUser("command-deployer", "{O}/groups/deployers").Open(p.Eval("location.pathname"))
	deployer.See("3 of 3")
	deployer.Settle()
	wantAbsent(t, "the rollout for a deployer", deployer.Text(), "disk full")
	deployer.Visit("{O}/hosts")
	deployer.Click("Select web1")
	deployer.See("Install updates")
	wantAbsent(t, "the actions of a deployer", deployer.Text(), "Run command")

	p.Visit("{O}/hosts?q=web")
	p.Click("css:th input")
	p.Click("Run command")
	p.Fill("Command", "true")
	p.Click("Rollout:")
	p.Fill("Check", "cat result")
	p.Fill("Soak", "1s")
	p.See("with a check, soak for 1s")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("checked by cat result", "2 succeeded", "Check passed", "all fine")
	p.Screenshot("command-check")

	p.Visit("{O}/hosts/Production/web1")
	p.Click("More actions")
	p.Click("Run command")
	p.Click("Run a script")
	p.Fill("Script", "#!/bin/sh\necho \"got [$1] [$2]\"\nsleep 600\n")
	p.Fill("Arguments", `"two words" -x`)
	submit(p)
	p.See("got [two words] [-x]")
	p.Click("Kill commands")
	submit(p)
	p.See("1 of 1", "killed")
}

func TestTruncatedOutputIsDownloadedInFull(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Verbose")
	startAgent(s, "web1", "")
	s.Do("PUT", "{E}/hosts/web1/_run", `{"argv": ["seq", "30000"]}`)
	rollouts := decodeAs[struct{ Items []struct{ ID string } }](t, s.Do("GET", "{O}/rollouts/", nil))

	p := s.Open("{O}/rollouts/" + rollouts.Items[0].ID)
	p.See("A part of this output is omitted.")
	p.Eval(`(URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), "#"), HTMLAnchorElement.prototype.click = () => {}, true)`)
	p.Click("Download full output of web1")
	p.Wait(`window.saved?.split("\n").length === 30001`)
	p.Axe()
}
