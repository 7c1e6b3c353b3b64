package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// cvePatch is what "muster patch --cve" checks after its rollout.
type cvePatch struct {
	id, org  string
	selector string                 // selects the patched hosts, even though patching has changed them
	hosts    map[spec.HostName]bool // the same hosts; nil for a single host
}

// maxQueryInURL is the length up to which a selector fits into a URL.
const maxQueryInURL = 4000

// prepareCVEPatch makes the plan of a patch with --cve start from the hosts' current packages, and arranges for the
// result to be checked. hosts are the hosts that query matches, or nil for a single host.
func prepareCVEPatch(s *session, org, selector string, hosts []model.HostSummary) error {
	if s.text("cve") == "" {
		return nil
	}

	p := &cvePatch{id: s.text("cve"), org: org, selector: selector}
	if hosts != nil {
		p.hosts = map[spec.HostName]bool{}
		var ids []string
		for _, h := range hosts {
			ids = append(ids, h.UUID)
			p.hosts[spec.HostName{Host: h.Name, Environment: h.Environment}] = true
		}

		p.selector = model.Term("id", ids...)
	}

	s.cvePatch = p
	return refreshSources(s)
}

// addPlanned adds the hosts of a plan that have started to match the selector in the meantime. p may be nil.
func (p *cvePatch) addPlanned(names []string) {
	if p == nil {
		return
	}

	for _, name := range names {
		env, host, _ := strings.Cut(name, "/")
		if key := (spec.HostName{Host: host, Environment: env}); !p.hosts[key] {
			p.hosts[key] = true
			p.selector += " or (" + model.Term("env", env) + " " + model.Term("name", host) + ")"
		}
	}
}

func refreshSources(s *session) error {
	_, err := refreshDocument(s, s.cvePatch.org, s.cvePatch.selector, model.DocumentSources, "the source packages")
	return err
}

// checkCVEPatch finds the hosts that still have the vulnerability, or can't be judged. outcome is the result of the
// rollout. It returns the lines to print after the summary, and the result of the command.
//
// These hosts don't fail the rollout itself, because a held package or a pending reboot shouldn't stop its waves.
func (s *session) checkCVEPatch(outcome error) (lines []string, _ error) {
	p := s.cvePatch
	if p == nil || (outcome != nil && exitStatus(outcome) != exitTasksFailed) {
		return nil, outcome
	}

	doc, err := readPatchedHosts(s)
	if err != nil {
		return nil, cmp.Or(outcome, unfinishedf("the result was not checked: %v; see muster vuln show %s", err, p.id))
	}

	reasons := map[spec.HostName][]string{}
	var remaining []spec.HostName
	add := func(host spec.HostName, reason string) {
		if len(p.selector) > maxQueryInURL && !p.hosts[host] { // doc is then about all hosts
			return
		}

		if reasons[host] == nil {
			remaining = append(remaining, host)
		}

		reasons[host] = append(reasons[host], reason)
	}

	for _, f := range doc.Findings {
		add(f.HostName, f.Package+": "+f.Status)
	}

	for _, h := range doc.Unknown {
		if reasons[h.HostName] == nil {
			add(h.HostName, "unknown: "+h.Reason)
		}
	}

	// A distribution that publishes only fixes may not have fixed the vulnerability yet.
	if len(remaining) == 0 && doc.NoAdvisory > 0 {
		return []string{"None of these hosts lacks a published fix for " + doc.ID + " now."}, outcome
	}

	if len(remaining) == 0 {
		return []string{"None of these hosts has " + doc.ID + " now."}, outcome
	}

	lines = []string{"Not fixed:"}
	var names []string
	for _, host := range remaining {
		names = append(names, host.Environment+"/"+host.Host)
		lines = append(lines, fmt.Sprintf("  %s/%s  %s", host.Environment, host.Host, strings.Join(reasons[host], "; ")))
	}

	return lines, failedf("%s is not fixed on %s", doc.ID, someHosts(names))
}

// readPatchedHosts returns the current findings for the patched hosts, and possibly for others.
func readPatchedHosts(s *session) (spec.Vulnerability, error) {
	if err := refreshSources(s); err != nil {
		return spec.Vulnerability{}, err
	}

	selector := s.cvePatch.selector
	if len(selector) > maxQueryInURL {
		selector = ""
	}

	return s.readVulnerability(s.cvePatch.id, selector)
}
