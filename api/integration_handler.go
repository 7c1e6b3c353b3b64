package api

import (
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

var (
	dnsName         = regexp.MustCompile(`^[A-Za-z0-9][\w.-]*$`)
	notInLabelName  = regexp.MustCompile(`\W`)
	notInGroupName  = regexp.MustCompile(`[^\pL\p{Nd}_]`)
	plainForAnsible = regexp.MustCompile(`^[\w .:/+-]*$`)
)

// selectForTool returns the hosts that match the selector q. The formats of other tools have no place for warnings, so
// it sends them as headers.
func selectForTool(c *call, r state.Reader, at scope) (*fleet.Selection, error) {
	selection, err := c.selectHosts(r, at, c.query.Get("q"))
	if err != nil {
		return nil, err
	}

	c.header.Del(spec.HeaderWarning) // a request that waits reads several times
	c.addWarnings(selection.Warnings)
	return selection, nil
}

// listPrometheusTargets returns the selected hosts in the format of Prometheus's HTTP service discovery. It skips hosts
// without a valid address, because one invalid target would make the whole discovery fail.
func listPrometheusTargets(c *call, r state.Reader, at scope) (any, error) {
	port := uint64(spec.DefaultTargetPort)
	if c.query.Has("port") {
		var err error
		if port, err = strconv.ParseUint(c.query.Get("port"), 10, 16); err != nil || port == 0 {
			return nil, model.Errorf(model.Invalid, "port: specify a number from 1 to 65535, not %.40q", c.query.Get("port"))
		}
	}

	selection, err := selectForTool(c, r, at)
	if err != nil {
		return nil, err
	}

	targets := []spec.PrometheusTarget{}
	for _, h := range selection.Hosts {
		if address := validAddress(&h.Summary); address != "" {
			target := net.JoinHostPort(address, strconv.FormatUint(port, 10))
			targets = append(targets, spec.PrometheusTarget{
				Targets: []string{target},
				Labels:  targetLabels(at.org.Name, &h.Summary),
			})
		}
	}

	return targets, nil
}

// validAddress returns a host's address if it is an IP address or a DNS name, and otherwise "". The machine reports the
// address itself, and ssh would treat one that starts with a hyphen as an option.
func validAddress(h *model.HostSummary) string {
	if ip, err := netip.ParseAddr(h.Address); (err == nil && ip.Zone() == "") || dnsName.MatchString(h.Address) {
		return h.Address
	}

	return ""
}

// hostProperties returns the properties of a host that Prometheus and Ansible receive besides its applications and
// labels. They include no settings, and therefore no secrets.
func hostProperties(org string, h *model.HostSummary) map[string]string {
	return map[string]string{
		"id":           h.UUID,
		"organization": org,
		"environment":  h.Environment,
		"host":         h.Name,
		"status":       string(h.Status),
		"agent":        h.Agent,
		"address":      validAddress(h),
		"os":           h.OS,
		"platform":     h.Platform,
		"distribution": h.Distribution,
	}
}

func targetLabels(org string, h *model.HostSummary) map[string]string {
	const meta = "__meta_muster_"
	labels := map[string]string{
		"host":                h.Name,
		"environment":         h.Environment,
		meta + "applications": "," + strings.Join(h.Applications, ",") + ",",
	}

	for name, value := range hostProperties(org, h) {
		labels[meta+name] = value
	}

	for _, key := range slices.Sorted(maps.Keys(h.Labels)) { // two keys may give one name
		labels[meta+"label_"+notInLabelName.ReplaceAllString(key, "_")] = h.Labels[key]
	}

	return labels
}

// showAnsibleInventory returns the selected hosts as an Ansible inventory, with a group for each environment, agent
// state, application and label. Group names allow few characters, so two different values can map to one name. That
// returns Conflict instead of silently merging their hosts.
func showAnsibleInventory(c *call, r state.Reader, at scope) (any, error) {
	selection, err := selectForTool(c, r, at)
	if err != nil {
		return nil, err
	}

	// Unsafe means that the selector may match hosts that were meant to be excluded.
	if selection.Unsafe {
		return nil, model.Errorf(model.Invalid,
			"q has bare words, which match parts of names, or an exclusion that may miss its hosts%s. "+
				"A playbook would run on them without a question: write terms like name:web*, and exclude only hosts that exist",
			inParentheses(selection.Warnings))
	}

	hostvars := map[string]map[string]any{}
	inventory := spec.AnsibleInventory{"_meta": {Hostvars: hostvars}}

	// terms maps each group's name to the selector term that it stands for, to detect collisions.
	terms := map[string]string{}
	for _, h := range selection.Hosts {
		name := spec.JoinSSHName(h.Summary.Environment, h.Summary.Name)
		hostvars[name] = ansibleVariables(at.org.Name, &h.Summary)
		for _, g := range groupsOf(&h.Summary) {
			group := notInGroupName.ReplaceAllString(g.key+"_"+g.value, "_")
			term := model.Term(g.key, g.value)
			if other, ok := terms[group]; ok && other != term {
				return nil, model.Errorf(model.Conflict,
					"%s and %s would both be Ansible's group %s: rename one, or exclude it in q", other, term, group)
			}

			terms[group] = term
			inventory[group] = spec.AnsibleGroup{Hosts: append(inventory[group].Hosts, name)}
		}
	}

	return inventory, nil
}

// groupTerm is the term of a selector that matches the members of an Ansible group.
type groupTerm struct{ key, value string }

func groupsOf(h *model.HostSummary) []groupTerm {
	groups := []groupTerm{{"env", h.Environment}, {"agent", h.Agent}}
	for _, app := range h.Applications {
		groups = append(groups, groupTerm{"app", app})
	}

	for _, key := range slices.Sorted(maps.Keys(h.Labels)) {
		groups = append(groups, groupTerm{"label." + key, h.Labels[key]})
	}

	return groups
}

func ansibleVariables(org string, h *model.HostSummary) map[string]any {
	applications := []any{}
	labels := map[string]any{}
	for _, app := range h.Applications {
		applications = append(applications, ansibleLiteral(app))
	}

	for key, value := range h.Labels {
		labels[key] = ansibleLiteral(value)
	}

	vars := map[string]any{
		"ansible_host":        spec.JoinSSHName(org, h.Environment, h.Name) + spec.SSHSuffix,
		"muster_applications": applications,
		"muster_labels":       labels,
	}

	for name, value := range hostProperties(org, h) {
		vars["muster_"+name] = ansibleLiteral(value)
	}

	return vars
}

// ansibleLiteral marks a string so that Ansible does not evaluate it as a template. A machine chooses its own name and
// facts, and could otherwise run commands where Ansible runs.
func ansibleLiteral(s string) any {
	if plainForAnsible.MatchString(s) {
		return s
	}

	return map[string]string{"__ansible_unsafe": s}
}
