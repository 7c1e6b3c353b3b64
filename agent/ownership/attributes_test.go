package ownership_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/archives"
	"github.com/muster-hq/muster/agent/resource/directories"
	"github.com/muster-hq/muster/agent/resource/entries"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/git"
	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/resource/links"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/permissions"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/resource/users"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// needNoRevert lists, by resource type, the attributes whose absence does not mean "leave as is". They are required,
// have a default that Apply enforces, or only say how to apply the others. ensure is one of them for every type.
func needNoRevert() map[string]string {
	return map[string]string{
		"archives":     "path source checksum file mode strip exclude maxSize username password",
		"blocks":       "path content comment after before create owner mode validate",
		"certificates": "content",
		"commands":     "run check once retry guard readOnly undo user directory environment timeout interval",
		"containers":   "image registryLogin command user environment ports volumes network health startTimeout quadlet",
		"cron":         "schedule command user environment",
		"files":        "content contentBase64 digest keepContent validate",
		"firewall":     "order rules policy",
		"git":          "path url depth force username password key knownHosts",
		"groups":       "system joining",
		"hostname":     "name",
		"hosts":        "name addresses",
		"ini":          "path section key value create owner mode validate",
		"lines":        "path line match after before create owner mode validate",
		"links":        "path target type force",
		"mounts":       "path device fstype options dump pass mounted persist",
		"packages":     "names recommends repository",
		"permissions":  "path type",
		"playbooks": "tree playbook roles inventory host groups vars vault tags skipTags timeout interval observe " +
			"directory digest",
		"repos":    "location components managers",
		"selinux":  "boolean value port protocol path type",
		"services": "health startTimeout",
		"sshkeys":  "user keys exclusive",
		"sudoers":  "content",
		"sysctl":   "key value persist apply optional",
		"timers":   "calendar command user environment persistent enabled",
		"timezone": "zone",
		"users":    "keepPassword system createHome gid", // the server sends gid as loginGroup

		"virtualenvs": "path owner requirements packages python systemPackages environment",
	}
}

func TestEveryAttributeIsRevertibleOrNeedsNoRevert(t *testing.T) {
	revertible := map[string][]string{}
	for _, c := range append(entries.New(nil),
		new(archives.Type), new(directories.Type), new(files.Type), new(git.Type), new(groups.Type),
		new(links.Type), new(packages.Type), new(permissions.Type), new(services.Type), new(users.Type),
	) {
		if reverter, ok := c.(resource.AttributeReverter); ok {
			revertible[c.Name()] = reverter.RevertibleAttributes()
		}
	}

	types := []string{"directories", "files", "groups", "packages", "repos", "services", "users"}
	for _, definition := range resourcetype.List() {
		types = append(types, definition.Name)
	}

	for _, name := range types {
		membership := map[string]string{"users": "groups", "groups": "members"}[name]
		classified := slices.Concat(revertible[name], strings.Fields(needNoRevert()[name]), []string{"ensure", membership})
		for _, field := range reflect.VisibleFields(reflect.TypeOf(resourcetype.NewWant(name)).Elem()) {
			attribute, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if attribute != "" && !slices.Contains(classified, attribute) {
				t.Errorf("%s.%s: add it to RevertibleAttributes if the host keeps its value when it is dropped, "+
					"or else to needNoRevert", name, attribute)
			}
		}
	}
}
