package spec

import (
	"fmt"
	"regexp"
	"strings"
)

// DefaultTargetPort is the default port of Prometheus targets, on which the node exporter listens.
const DefaultTargetPort = 9100

// PrometheusTarget is a host in the format of Prometheus's http_sd and file_sd.
type PrometheusTarget struct {
	Targets []string `json:"targets"` // its address with the port
	// Labels are host, environment, and the labels for relabeling, whose names start with __meta_muster_.
	Labels map[string]string `json:"labels"`
}

// AnsibleInventory is what an inventory script prints for --list: groups by name, and the entry _meta.
type AnsibleInventory map[string]AnsibleGroup

// AnsibleGroup is a group of an Ansible inventory, or its entry _meta.
type AnsibleGroup struct {
	Hosts    []string                  `json:"hosts,omitempty"`   // names of the members, as ENVIRONMENT+HOST
	Hostvars map[string]map[string]any `json:"hostvars,omitzero"` // only in _meta: the variables of each host
}

// SSHSuffix ends the names of hosts for OpenSSH: [[ORGANIZATION+]ENVIRONMENT+]HOST.muster.
const SSHSuffix = ".muster"

var notInSSHName = regexp.MustCompile(`^-|[^A-Za-z0-9._-]`)

// JoinSSHName escapes names and joins them, for use before SSHSuffix. The result is safe in a shell's command line.
func JoinSSHName(names ...string) string {
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = notInSSHName.ReplaceAllStringFunc(name, func(c string) string {
			return "%" + strings.ReplaceAll(fmt.Sprintf("% X", c), " ", "%")
		})
	}

	return strings.Join(escaped, "+")
}
