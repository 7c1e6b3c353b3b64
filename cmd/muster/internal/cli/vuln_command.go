package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/vuln"
)

const vulnListHelp = `List the source packages that have vulnerabilities, the worst first. With PACKAGE, list each of
its CVEs.

By default, the list has only what you can act on, and counts the rest. REMEDY is "upgrade" if a fix
has been released, "restart" if a service or the kernel still runs the old version, and "wait" if
there is no fix yet.`

const vulnShowHelp = `List the hosts that have a vulnerability. ID is a CVE, or an advisory such as DSA-5724-1 or
ALSA-2024:4312. Each finding has one of these states:

  fix available        the host's package index offers a fixed version
  fix held             it does, but the package is held, kept back, or pinned by an application
  fix not offered      a fix exists, but not in this host's repositories
  fix released         a fix exists, but the host's updates are unknown
  restart needed       the fix is installed, but a service still runs the old version
  may need a restart   a service runs an old version, and the agent doesn't know which
  reboot needed        the kernel, or a service that carries user sessions, is the old version
  no fix yet           the distribution has not released a fix
  not covered          the package is a backport, from a third party, or from another release

A host that Muster can't judge is counted as unknown. AlmaLinux, Rocky Linux and Alpine publish only
fixes, so their other hosts are counted as having no advisory instead of as not affected.`

func vulnCommand() command {
	return command{
		use:     "vuln",
		short:   "Find the hosts that have a vulnerability",
		aliases: []string{"vulnerability", "vulnerabilities", "cve"},
		plural:  "vulns",
		example: "  muster vuln update\n  muster vuln show CVE-2024-6387\n" +
			"  muster patch -l env:Prod --cve CVE-2024-6387 --restart",
		sub: []command{
			{
				use:     "list [PACKAGE]",
				short:   "List the vulnerable packages of hosts",
				long:    vulnListHelp,
				run:     listVulnerabilities,
				example: "  muster vuln list -l env:Prod\n  muster vuln list openssl --all -o csv",
				flags: func(f *pflag.FlagSet) {
					selectorFlag(f)
					f.Bool("all", false, "include the vulnerabilities that have no fix or are unimportant")
				},
			},
			{
				use:     "show ID",
				short:   "List the hosts that have a CVE, and what each of them needs",
				long:    vulnShowHelp,
				run:     showVulnerability,
				example: "  muster vuln show CVE-2024-6387\n  muster vuln show DSA-5724-1 -l env:Prod -o csv",
				flags:   selectorFlag,
			},
			vulnUpdateCommand(),
		},
	}
}

func listVulnerabilities(s *session) error {
	op, err := s.acrossHosts("vulnerabilities.list", "package")
	if err != nil {
		return err
	}

	doc, err := receive[spec.VulnerabilityList](s, op)
	if err != nil {
		return err
	}

	s.noteWarnings(doc.Warnings)
	isEmpty := len(doc.Items) == 0 && s.out.IsTabular()
	hidden := model.Quantity(doc.Hidden, "unfixed or unimportant CVE")
	switch {
	case s.out.IsDocument():
		return s.out.PrintDocument(model.ToJSON(doc))
	case isEmpty && doc.Hidden > 0:
		s.note("Found %s, but no important one that has a fix. To see all, add --all.", hidden)
	case isEmpty && len(doc.Unknown)+len(doc.Uncovered) > 0:
		s.note("No vulnerabilities are known, but not all hosts and packages could be checked.")
	case isEmpty:
		s.noteEmptyList()
	default:
		if err := printVulnerablePackages(s, doc.Items); err != nil {
			return err
		}
	}

	if doc.Hidden > 0 && !isEmpty {
		s.note("Not listed: %s. To see all, add --all.", hidden)
	}

	for _, u := range doc.Uncovered {
		s.note("Not covered: %s (%s) on %s", output.OneLine(u.Package), output.OneLine(u.Origin), hostCount(u.Hosts))
	}

	noteCoverage(s, doc.Coverage, hostCount(doc.Hosts-len(doc.Unknown))+" checked")
	return nil
}

func printVulnerablePackages(s *session, items []spec.VulnerablePackage) error {
	const shownCVEs = 2
	rows := make([]map[string]any, len(items))
	for i, item := range items {
		cves := strings.Join(item.CVEs, " ")
		if more := len(item.CVEs) - shownCVEs; more > 0 && s.out.IsTabular() {
			cves = fmt.Sprintf("%s and %d more", strings.Join(item.CVEs[:shownCVEs], " "), more)
		}

		rows[i] = map[string]any{
			"package":  item.Package,
			"severity": item.Severity,
			"hosts":    item.Hosts,
			"remedy":   strings.Join(item.Remedies, ", "),
			"cves":     cves,
		}

		if len(s.args) > 0 {
			rows[i]["summary"] = item.Summary
		}
	}

	common := output.Columns("SEVERITY", "severity", "HOSTS", "hosts", "REMEDY", "remedy")
	if len(s.args) > 0 {
		return printStructs(s, rows, slices.Concat(output.Columns("CVE", "cves"), common,
			output.Columns("SUMMARY", "summary")))
	}

	return printStructs(s, rows, slices.Concat(output.Columns("PACKAGE", "package"), common,
		output.Columns("CVES", "cves")))
}

// readVulnerability returns what a CVE or advisory means for the hosts that match a selector.
func (s *session) readVulnerability(id, selector string) (doc spec.Vulnerability, err error) {
	org, err := s.organization()
	if err != nil {
		return doc, err
	}

	return s.cl.GetVulnerability(s.ctx, org, id, client.WithQ(selector))
}

func showVulnerability(s *session) error {
	doc, err := s.readVulnerability(s.args[0], s.selector(s.text("selector")))
	if err != nil {
		return err
	}

	s.noteWarnings(doc.Warnings)
	if s.out.IsDocument() {
		return s.out.PrintDocument(model.ToJSON(doc))
	}

	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "PACKAGE", "package", "INSTALLED", "installed",
		"FIXED IN", "fixed", "STATE", "status")
	findings := doc.Findings
	if s.out.Format == output.CSV {
		// Whoever reads the file doesn't see the notes, and must not take a missing host for a safe one.
		cols = append(cols, output.Column{Title: "SEVERITY", Field: "severity"})
		for _, h := range doc.Unknown {
			findings = append(findings, spec.Finding{HostName: h.HostName, Status: "unknown: " + h.Reason})
		}
	}

	if len(findings) > 0 || !s.out.IsTabular() {
		if err := printStructs(s, findings, cols); err != nil {
			return err
		}
	}

	counts := fmt.Sprintf("%d affected", doc.Affected)
	if doc.NotAffected > 0 || doc.NoAdvisory == 0 {
		counts += fmt.Sprintf(", %d not affected", doc.NotAffected)
	}

	if doc.NoAdvisory > 0 {
		counts += fmt.Sprintf(", %d with no advisory", doc.NoAdvisory)
	}

	noteCoverage(s, doc.Coverage, counts)
	return nil
}

// noteCoverage completes counts of hosts with the unknown ones and the age of the advisories, and prints the line.
func noteCoverage(s *session, coverage spec.Coverage, counts string) {
	if len(coverage.Unknown) > 0 {
		counts += fmt.Sprintf(", %d unknown (%s)", len(coverage.Unknown), unknownText(coverage.Unknown))
	}

	switch {
	case !coverage.Updated.IsZero():
		s.note("%s. Advisories are %s old.", counts, vuln.Age(time.Since(coverage.Updated)))
	case len(coverage.Unknown) > 0:
		s.note("%s. To download advisories, run muster vuln update.", counts)
	default:
		s.note("%s.", counts)
	}

	if len(coverage.Unknown) > 0 && s.peek("quiet") == "true" {
		s.warn("%s can't be judged", hostCount(len(coverage.Unknown)))
	}
}

// unknownText names some unknown hosts for each of the first reasons.
func unknownText(hosts []spec.UnknownHost) string {
	const maxReasons = 4
	var reasons []string
	names := map[string][]string{}
	for _, h := range hosts {
		if names[h.Reason] == nil {
			reasons = append(reasons, h.Reason)
		}

		names[h.Reason] = append(names[h.Reason], h.Host)
	}

	var parts []string
	for _, reason := range reasons[:min(len(reasons), maxReasons)] {
		parts = append(parts, someHosts(names[reason])+": "+output.OneLine(reason))
	}

	if len(reasons) > maxReasons {
		parts = append(parts, "and others")
	}

	return strings.Join(parts, "; ")
}
