package appyaml

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// maxDerivedName is the length in bytes from which a derived name is shortened.
const maxDerivedName = 64

var (
	plainIdentity = regexp.MustCompile(`^\w[\w.]*([-/][\w.]+)*$`)
	nameWord      = regexp.MustCompile(`\w[\w.]*`)
)

// derivedName returns the name of a resource that has none. resourceType is a list such as "files" or a type such as
// "ini", and fields has the resource's fields or attributes. It returns false if the type's names appear on the
// machine, so that the user has to choose one.
//
// Hosts remember resources by these names. Changing how they are derived would release and reapply resources on every
// host.
func derivedName(resourceType string, fields *yamldoc.Node) (string, bool) {
	text := func(key string) string { return fields.Get(key).Text() }
	switch resourceType {
	case "files", "directories", "trees", "links", "mounts", "git", "virtualenvs":
		return slug(text("path")), true
	case "archives":
		return slug(text("path"), text("file")), true
	case "permissions":
		return slug(text("path"), text("type")), true
	case "ini":
		return slug(text("path"), text("section"), text("key")), true
	case "lines":
		return slug(text("path"), cmp.Or(text("match"), text("line"))), true
	case "hosts":
		return slug(text("name")), true
	case "sshkeys":
		return slug(text("user")), true
	case "sysctl":
		return slug(text("key")), true
	case "selinux":
		return slug(text("boolean"), text("port"), text("protocol"), text("path")), true
	case "commands":
		return slug(text("run")), true
	case "playbooks":
		return slug(text("tree"), text("playbook")), true
	case "hostname", "timezone":
		return resourceType, true
	}

	return "", false
}

// slug turns the values that identify a resource into a name, such as etc-nginx-nginx.conf. Different identities get
// different names: a dash is doubled to tell it from a slash, and a name that loses other characters ends in a digest.
func slug(values ...string) string {
	values = slices.DeleteFunc(values, func(value string) bool { return value == "" })
	identity := strings.Trim(strings.Join(values, "/"), "/")
	if len(identity) <= maxDerivedName && plainIdentity.MatchString(identity) {
		return strings.NewReplacer("-", "--", "/", "-").Replace(identity)
	}

	words := strings.Join(nameWord.FindAllString(identity, maxDerivedName), "-")
	digest := sha256.Sum256([]byte(identity))
	return strings.TrimPrefix(fmt.Sprintf("%.40s-%x", words, digest[:4]), "-")
}
