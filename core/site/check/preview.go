package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/systems"
)

// Target selects a sample host by the names that the user has passed.
type Target struct {
	Role        string // may be empty if the site has only one
	Environment string // may be empty if the role applies in only one
	System      string // such as "Debian 13"; the default is the first system that the role supports
}

// Preview is what a sample host would receive.
type Preview struct {
	Title    string            // such as "role web in Prod on Debian 12"
	Files    map[string][]byte // contents by path
	StandIns []string          // the variables whose values on a real host are unknown, sorted
	Failures []error           // one for each file or application that can't be rendered with the stand-ins
}

// Preview renders the files of a sample host. The report must have no mistakes. Templates receive a mask instead of
// each secret, so nothing that they compute can reveal it. Preview fails if the site has no such target.
func (r Report) Preview(target Target) (Preview, error) {
	c := r.checker
	s, err := c.findSample(target)
	if err != nil {
		return Preview{}, err
	}

	system, err := s.findSystem(target.System)
	if err != nil {
		return Preview{}, err
	}

	preview := Preview{Title: s.title + " on " + system.Name, Files: map[string][]byte{}}
	for _, in := range c.render(s, system, c.rows.AddContent(model.ToJSON(c.sampleFacts(system)))) {
		preview.StandIns = append(preview.StandIns, in.standIns()...)
		preview.addFiles(in)
	}

	preview.StandIns = slices.Compact(slices.Sorted(slices.Values(preview.StandIns)))
	return preview, nil
}

// addFiles renders the files of an installation, including the files of its trees.
func (p *Preview) addFiles(in *installation) {
	// in.expanded would silently lack the resources whose conditions or loops have failed because of a stand-in.
	app, err := plan.Expansion(in.view(), in.row)
	if err != nil {
		p.Failures = append(p.Failures, err)
		return
	}

	withoutSecrets := func(_ model.Owner, isSecret bool) bool { return !isSecret }
	for _, res := range app.Document.Resources() {
		file, ok := res.(*model.File)
		if !ok || file.Ensure == model.Absent {
			continue
		}

		content, err := plan.RenderHostFile(in.rows, in.org.ID, in.row.HostID, app.Name, file.Name, withoutSecrets)
		if err != nil {
			p.Failures = append(p.Failures, fmt.Errorf("%s: %w", in.app.Title(), err))
		} else {
			p.Files[file.Path] = content
		}
	}
}

// findSample returns the sample for a target's role and environment.
func (c *checker) findSample(target Target) (*sample, error) {
	r, err := choose("role", target.Role, c.roles, func(r *role) string { return r.Name })
	if err != nil {
		return nil, fmt.Errorf("--role: the site has %w", err)
	}

	// A site that declares no environments applies to whichever ones the server has.
	if target.Environment != "" && len(c.environments) == 1 && c.environments[0].Name == sampleName {
		c.addEnvironment(target.Environment)
	}

	samples := c.samplesOfRole(r)
	if len(samples) == 0 {
		return nil, fmt.Errorf("%s assigns nothing in the site's environments: check its hosts and applications", r.Title())
	}

	s, err := choose("environment", target.Environment, samples, func(s *sample) string { return s.environment.Name })
	if err != nil {
		return nil, fmt.Errorf("--env: %s applies in %w", r.Title(), err)
	}

	return s, nil
}

// findSystem returns a system that all roles and applications of a sample allow. If name is "", it returns the first.
func (s *sample) findSystem(name string) (systems.System, error) {
	allowed := slices.DeleteFunc(s.systems(), func(system systems.System) bool {
		return slices.ContainsFunc(s.applications, func(app *application) bool { return !app.row.Document.Supports(system) })
	})
	if name == "" && len(allowed) > 0 {
		return allowed[0], nil
	}

	system, err := choose("sample system", name, allowed, func(system systems.System) string { return system.Name })
	if err != nil {
		return system, fmt.Errorf("%s is compatible with %w", s.title, err)
	}

	return system, nil
}

// choose returns the item with a name, or the only item if name is "". Its error completes a sentence such as "the site
// has".
func choose[T any](noun, name string, items []T, nameOf func(T) string) (none T, err error) {
	var names []string
	for _, item := range items {
		if nameOf(item) == name || (name == "" && len(items) == 1) {
			return item, nil
		}

		names = append(names, nameOf(item))
	}

	switch {
	case len(items) == 0:
		return none, fmt.Errorf("no %s, so there is nothing to render", noun)
	case name == "":
		return none, fmt.Errorf("several %ss: specify one of %s", noun, strings.Join(names, ", "))
	}

	return none, fmt.Errorf("no %s named %q: %s", noun, name, yamldoc.Choose(name, names))
}

// standIns returns the variables that the application reads, and whose values on a real host are unknown.
func (in *installation) standIns() (names []string) {
	for _, t := range in.app.templates {
		for _, ref := range t.references {
			name := ref.Name
			if isBuiltIn(name) && ref.Member != "" {
				name += "." + ref.Member
			}

			isChosen := name == plan.HostVariable+".environment" && in.sample.environment.Name != sampleName
			if in.doubtOf(t, ref) >= unknownValue && name != itemVariable && !isChosen {
				names = append(names, name)
			}
		}
	}

	return names
}
