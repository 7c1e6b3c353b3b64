package resourcetype

import (
	"cmp"
	"errors"
	"fmt"
)

// SELinuxRule is a local change to the SELinux policy. It sets a boolean, the type of a port, or the type of a path. It
// does nothing on a host without SELinux.
type SELinuxRule struct {
	// Boolean is the name of a boolean, as `getsebool -a` lists it. Specify exactly one of boolean, port and path.
	Boolean string `json:"boolean,omitempty" id:"true"`
	// Value is the value of the boolean, now and after a reboot. The default is true.
	Value *bool `json:"value,omitempty"`
	// Port is the number of a port.
	Port int `json:"port,omitempty" id:"true"`
	// Protocol is the protocol of the port. The default is tcp.
	Protocol string `json:"protocol,omitempty" enum:"tcp,udp" id:"true"`
	// Path is a file, or a directory with everything below it. Existing files are relabeled.
	Path string `json:"path,omitempty" id:"true"`
	// Type is the SELinux type of the port or path, such as `http_port_t` or `httpd_sys_content_t`.
	Type string `json:"type,omitempty"`
}

func selinux() Definition {
	return Definition{
		Name:    "selinux",
		Noun:    "SELinux rule",
		New:     func() Attributes { return new(SELinuxRule) },
		Example: `{"port": 8181, "type": "http_port_t"}`,
		// A package provides semanage, and a program that validates a file may already need the rule.
		Place: "before-files",
	}
}

// ID returns boolean#NAME, port#NUMBER/PROTOCOL or path#PATH.
func (r *SELinuxRule) ID(string) string {
	switch {
	case r.Boolean != "":
		return "boolean#" + r.Boolean
	case r.Path != "":
		return "path#" + r.Path
	}

	return fmt.Sprintf("port#%d/%s", r.Port, cmp.Or(r.Protocol, "tcp"))
}

// Validate implements Attributes.
func (r *SELinuxRule) Validate(string) error {
	subjects := 0
	for _, isSet := range []bool{r.Boolean != "", r.Port != 0, r.Path != ""} {
		if isSet {
			subjects++
		}
	}

	switch {
	case subjects != 1:
		return errors.New("specify exactly one of boolean, port and path")
	case r.Protocol != "" && r.Port == 0:
		return about("protocol", "port").errorf("protocol applies only to a port: remove it")
	case r.Boolean != "":
		return r.validateBoolean()
	case r.Value != nil:
		return about("value", "boolean").errorf("value applies only to a boolean: remove it")
	case !isSELinuxName(r.Type):
		return about("type").errorf("type must be the name of an SELinux type, such as http_port_t or httpd_sys_content_t")
	case r.Port < 0 || r.Port > 65535:
		return about("port").errorf("port must be between 1 and 65535")
	case r.Path == "":
		return nil
	case !matchesWhole(`[\w./@+~,=:-]+`, r.Path):
		return about("path").errorf("path may contain only letters, digits and . / @ + ~ , = : _ -; it is not a pattern")
	}

	return checkPath("path", r.Path)
}

func (r *SELinuxRule) validateBoolean() error {
	if !isSELinuxName(r.Boolean) {
		return about("boolean").errorf("boolean must be a name such as httpd_can_network_connect")
	}

	if r.Type != "" {
		return about("type", "port", "path").errorf("type applies only to a port or path: remove it")
	}

	return nil
}

func isSELinuxName(name string) bool {
	return len(name) <= 255 && matchesWhole(`[A-Za-z][\w.-]*`, name)
}
